import { isUtf8 } from 'node:buffer';
import type { Stats } from 'node:fs';
import { lstat, readlink, stat, statfs } from 'node:fs/promises';
import { isAbsolute } from 'node:path';
import { ImageError } from '../image-error.ts';

export interface FollowedPath {
  /** Contains no links, except those of /proc. It may contain `..`. */
  readonly path: string;
  /** The result of `lstat`. It describes a link only if the path ends with a link of /proc, such as /proc/self/fd/3. */
  readonly stats: Stats;
}

/** The state of one call of `followLinks`. */
interface Walk {
  linksLeft: number;
  hasPassedProcLink: boolean;
}

/** Linux follows at most this many links in a path. */
const MAX_LINKS = 40;
/** The type of /proc in statfs(2). */
const PROC_SUPER_MAGIC = 0x9fa0;

/**
 * Follows the links in the path of an existing file, name by name like the kernel (path_resolution(7)). The links of
 * /proc stay in the path, because their text may name another file. `realpath` drops /proc/PID/root, and so turns the
 * path of a container's file into that of a host's file.
 * @throws ImageError IMAGE_DESTINATION_UNUSABLE for a link that is not safe to write through; errors of `stat`
 */
export async function followLinks(given: string): Promise<FollowedPath> {
  await stat(given); // the kernel has more reasons to refuse a path, for example fs.protected_symlinks
  const path = await followPath('.', given, { linksLeft: MAX_LINKS, hasPassedProcLink: false });
  return { path, stats: await lstat(path) };
}

/** Like `join`, but keeps `link/..`, which is not the same as `.`. */
export function pathIn(directory: string, name: string): string {
  if (directory === '.') return name;
  return directory === '/' ? `/${name}` : `${directory}/${name}`;
}

async function followPath(directory: string, path: string, walk: Walk): Promise<string> {
  let reached = isAbsolute(path) ? '/' : directory;
  const names = path.split('/').filter((name) => name !== '' && name !== '.');
  for (const name of names) reached = await followName(reached, name, walk);
  return reached;
}

async function followName(directory: string, name: string, walk: Walk): Promise<string> {
  const path = pathIn(directory, name);
  const link = await lstat(path);
  if (!link.isSymbolicLink()) return path;
  walk.linksLeft -= 1;
  if (walk.linksLeft < 0) throw unsafeLink(path, 'leads through too many links');
  const isProcLink = (await statfs(directory)).type === PROC_SUPER_MAGIC;
  walk.hasPassedProcLink ||= isProcLink;
  const target = isProcLink ? path : await followPath(directory, await readTarget(path, walk), walk);
  refuseForeignLink(path, link, await stat(target));
  return target;
}

async function readTarget(link: string, { hasPassedProcLink }: Walk): Promise<string> {
  const bytes = await readlink(link, 'buffer');
  if (!isUtf8(bytes)) throw unsafeLink(link, 'leads to a path that is not valid UTF-8');
  const target = bytes.toString();
  // The kernel starts an absolute target at the root of this process, so it would lead out of a container.
  if (hasPassedProcLink && isAbsolute(target)) throw unsafeLink(link, 'has an absolute target behind a link of /proc');
  return target;
}

/** Root follows a link of another user only to that user's own file or directory: the daemon could point it anywhere. */
function refuseForeignLink(path: string, link: Stats, target: Stats): void {
  if (process.getuid?.() !== 0 || link.uid === 0 || link.uid === target.uid) return;
  throw unsafeLink(path, `belongs to user ${link.uid}`);
}

function unsafeLink(path: string, reason: string): ImageError {
  const message = `${path} is a link that ${reason}. Quarry does not write through it: name its target`;
  return new ImageError('IMAGE_DESTINATION_UNUSABLE', message, { details: { destination: path } });
}
