/**
 * Recognizes Glance, Nova and Cinder files, which may be private. The check uses only file names, because they are the
 * same in every directory, mount and container, and no OpenStack configuration file is needed.
 */
import { realpath } from 'node:fs/promises';
import { dirname } from 'node:path';
import { inForeignDirectory } from '@quarry/runtime';
import { DaemonError } from './daemon-error.ts';

const UUID = '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}';

const NAMES = [
  // Glance's file store, cache and staging directory. An import adds a suffix such as ".raw".
  { what: 'a Glance image', pattern: `${UUID}([.][^/]*)?` },
  // The SHA-1 of the image ID, optionally with a suffix such as ".part".
  { what: "an image in Nova's image cache", pattern: '[0-9a-f]{40}([._][^/]*)?' },
  { what: 'an instance disk', pattern: `${UUID}(_[a-z]+)?/(disk|kernel|ramdisk)([.][^/]*)?` },
  { what: 'a snapshot that Nova is writing', pattern: 'tmp[^/]*/[0-9a-f]{32}([.]delta)?' },
  { what: 'a Cinder volume', pattern: `volume-${UUID}([.][^/]*)?` },
].map(({ what, pattern }) => ({ what, pattern: new RegExp(`(^|/)${pattern}$`, 'i') }));

/**
 * Describes what OpenStack stores under this name or path, such as "a Glance image". Returns undefined for any other
 * name.
 */
export function recognizeOpenStackFile(path: string): string | undefined {
  return NAMES.find(({ pattern }) => pattern.test(path))?.what;
}

/**
 * Checks that a file is safe to publish as a public image. `name` is the file's name in the cluster, and `path` is its
 * location on this host. Symbolic links are followed.
 * @throws DaemonError DAEMON_OPENSTACK_FILE if the file is named like an OpenStack file
 */
export async function refuseOpenStackFile(name: string, path: string | undefined): Promise<void> {
  // A path that cannot be resolved cannot be read either, so the error is reported later, when the file is read.
  const follow = (link: string) => inForeignDirectory(dirname(link), () => realpath(link)).catch(() => link);
  const target = path === undefined ? name : await follow(path);
  for (const file of [target, name]) {
    const what = recognizeOpenStackFile(file);
    if (what === undefined) continue;
    throw new DaemonError(
      'DAEMON_OPENSTACK_FILE',
      `${file} is named like ${what} and may be private, so Quarry will not publish it as a public image. To seed Glance images, set origin.kind = "glance", origin.url and origin.credentialsFile in /etc/quarry/seeder.toml, and start the quarry-seeder service (docs/install.md, step 2). If every host is allowed to read this file, seed a copy of it under a different name`,
      { details: { file } },
    );
  }
}
