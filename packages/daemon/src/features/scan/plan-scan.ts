/** Decides which images are snapshots, and finds their base images without contacting Nova. */
import { realpath } from 'node:fs/promises';
import { publicScope } from '@quarry/content';
import type { ScanPlan, ScanSource } from '@quarry/dedup';
import { isShelvedSnapshot } from '@quarry/pins';
import { errorCode } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { Config } from '../../config/config.ts';

export interface Selection {
  /** The command's arguments. */
  readonly what: readonly string[];
  /** The base image of all snapshots, if the user named one. */
  readonly base: string | undefined;
  readonly isBasePrivate: boolean;
}

type FindImages = (what: readonly string[]) => Promise<readonly ScanSource[]>;
type BaseImage = ScanPlan['bases'][number];

/** The errors for a base image that was deleted or deactivated, or that this account cannot read. */
const UNAVAILABLE = new Set([
  'ORIGIN_NOT_FOUND',
  'ORIGIN_GONE',
  'ORIGIN_FORBIDDEN',
  'ORIGIN_NO_DATA',
  'ORIGIN_BAD_RESPONSE',
]);

/** @throws CliError CLI_BAD_ARGUMENT if the selection has no snapshot or no clear base image; the errors of `find` */
export async function planScan(
  find: FindImages,
  originKind: Config['origin']['kind'],
  { what, base, isBasePrivate }: Selection,
): Promise<ScanPlan> {
  const isGlance = originKind === 'glance';
  const asBase = (source: ScanSource): BaseImage => ({
    ...source,
    isPublic: !isBasePrivate && (source.image.dedupScope ?? publicScope) === publicScope,
  });
  const named = base === undefined && isGlance ? undefined : asBase(await findNamedBase(find, base ?? what[0]));
  const found = await find(what);
  const selected = isGlance && what.length === 0 ? found.filter(({ image }) => isShelvedSnapshot(image)) : found;
  const referenced = named ? [] : (await findReferencedBases(find, selected)).map(asBase);
  const bases = named ? [named] : referenced;
  const baseByRef = new Map(referenced.map((source) => [source.image.ref, source]));

  // The arguments often include the base image, for example through a wildcard.
  const seen = new Set(await Promise.all(bases.map(identityOf)));
  const snapshots: ScanPlan['snapshots'][number][] = [];
  for (const source of selected) {
    const identity = await identityOf(source);
    const { baseImage } = source.image;
    if (!seen.has(identity)) snapshots.push({ ...source, base: named ?? (baseImage && baseByRef.get(baseImage)) });
    seen.add(identity);
  }
  if (snapshots.length > 0) return { bases, snapshots };
  const problem =
    isGlance && what.length === 0
      ? 'this account sees no shelved snapshots (private images named "*-shelved") in Glance. To scan other snapshots, specify their IDs'
      : 'no snapshot to compare with the base image. Specify at least one, as in "quarry scan BASE SNAPSHOT..."';
  throw new CliError('CLI_BAD_ARGUMENT', problem);
}

async function findNamedBase(find: FindImages, name: string | undefined): Promise<ScanSource> {
  const [base, other] = name === undefined ? [] : await find([name]);
  if (base && !other) return base;
  throw new CliError('CLI_BAD_ARGUMENT', 'cannot tell which file is the base image. Specify one file with --base');
}

/** Returns the available images that the snapshots' `base_image_ref` properties refer to. */
async function findReferencedBases(find: FindImages, snapshots: readonly ScanSource[]): Promise<ScanSource[]> {
  const bases: ScanSource[] = [];
  for (const ref of new Set(snapshots.flatMap(({ image }) => image.baseImage ?? []))) {
    try {
      bases.push(...(await find([ref])));
    } catch (error) {
      // The report lists the snapshots that have no base image.
      if (!UNAVAILABLE.has(errorCode(error) ?? '')) throw error;
    }
  }
  return bases;
}

async function identityOf({ origin, image }: ScanSource): Promise<string> {
  const path = origin.pathOf?.(image);
  return path === undefined ? image.ref : await realpath(path);
}
