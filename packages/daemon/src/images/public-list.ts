/**
 * The images that clients may read without a token. A record does not show that: community images have the public
 * domain too, and records outlast a change in Glance. So the seeders decide, and hosts ask them for the whole list. A
 * name that a client sends never leaves its host.
 */
import {
  decodeImageRecord,
  encodeImageRecord,
  isGlanceId,
  isGuestView,
  isOwnRecord,
  publicDomain,
} from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, OriginImage, Signer } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { errorCode, messageOf, normalName, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { SeededImages } from '@quarry/seeder/signing';
import * as v from 'valibot';
import type { MemberReports } from '../cluster/member-reports.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { isLaterPage, pageOf, readPages } from '../cluster/report-pages.ts';
import { DaemonError } from '../common/daemon-error.ts';
import type { Warnings } from '../common/warnings.ts';
import type { VersionOf } from './content-versions.ts';
import { createVersionDates } from './version-dates.ts';

export interface PublicEntry {
  /** See `normalName`. */
  readonly name: string;
  readonly record: ImageRecord;
  /** See `VersionOf`. */
  readonly version: string;
  /** See `createVersionDates`. */
  readonly modifiedAtMs: number;
}

type ListedEntry = Omit<PublicEntry, 'modifiedAtMs'> & { readonly seeder: string; readonly listedMs: number };

export interface PublicListDeps {
  readonly self: { readonly peer: string; readonly role: string };
  readonly signer: Signer;
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly glance: Pick<GlanceOrigin, 'listPublic'> | undefined;
  readonly seededImages: SeededImages;
  readonly versionOf: VersionOf;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReport'>;
  readonly memberReports: Pick<MemberReports, 'provide'>;
  readonly trustsPeer: (peer: string) => boolean;
  readonly warnings: Pick<Warnings, 'set'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Time for which a seeder uses a list of Glance again, and a host the lists of the seeders. */
const FRESH_MS = 2000;
const ANSWER_MS = 10_000;
/** Time for which the files of a seeder stay public while it does not answer. Images of Glance do not stay. */
const KEEP_FILES_MS = 3_600_000;
/** A host that has just started waits this long for its first seeder. */
const CONNECT_MS = 5000;
const WARNING_TOPIC = 'public-images';
/** Only a request makes a new list, so the warning about a failed list must end by itself. */
const WARNING_MS = 600_000;
/** A name has at most 255 characters, and more when it is decomposed. */
const MAX_NAME_LENGTH = 1024;

/** A name, a record in base64, and a version. */
const sentEntry = v.tuple([v.string(), v.string(), v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/))]);
/** `isComplete` is false while the seeder still reads its files. */
const sentPage = v.object({ images: v.array(sentEntry), isComplete: v.boolean(), next: v.optional(v.string()) });

interface OwnList {
  /** By id. */
  readonly images: ReadonlyMap<string, v.InferOutput<typeof sentEntry>>;
  readonly isComplete: boolean;
}

/**
 * Returns a function that finds the public image with an id, or else those with a name. It rejects with
 * DAEMON_IMAGE_NOT_FOUND if it finds none and no seeder has sent a complete list.
 */
export function createPublicList(
  deps: PublicListDeps,
): (name: string, abortOptions: Abortable) => Promise<PublicEntry[]> {
  const { self, swarm, clock, logger } = deps;
  const ownList = self.role === 'seeder' ? createOwnPages(deps) : undefined;
  if (ownList) deps.memberReports.provide('public', ownList, { isForAll: true });
  const findSeeders = (): string[] => [
    ...(ownList ? [self.peer] : []),
    ...swarm.members().flatMap(({ peer }) => (deps.trustsPeer(peer) ? peer : [])),
  ];
  const connectedByMs = clock.now() + CONNECT_MS;
  const withDates = createVersionDates();
  let entries: (ListedEntry & PublicEntry)[] = [];

  const refresh = cached(clock, async (abortOptions) => {
    while (findSeeders().length === 0 && clock.now() < connectedByMs) await clock.sleep(100, abortOptions);
    const complete = new Set<string>();
    const listed: ListedEntry[] = [];
    const ask = async (seeder: string): Promise<void> => {
      const member = swarm.members().find(({ peer }) => peer === seeder);
      const request = (query: object) =>
        member ? swarm.requestReport(member.peer, 'public', query, abortOptions) : ownList?.(query, abortOptions);
      // A part of the list could hide that two images have the same name.
      const pages = await Array.fromAsync(readPages(sentPage, request));
      for (const [name, encoded, version] of pages.flatMap(({ images }) => images)) {
        const record = decodeImageRecord(Buffer.from(encoded, 'base64'));
        listed.push({ name: normalName(name), record, version, seeder, listedMs: clock.now() });
      }
      if (pages.every(({ isComplete }) => isComplete)) complete.add(seeder);
    };
    const missed = (error: unknown): void => logger.debug('a seeder sent no public images', { code: errorCode(error) });
    await Promise.all(findSeeders().map((seeder) => ask(seeder).catch(missed)));
    const refs = new Set(listed.map(({ record }) => record.ref));
    const files = entries.filter(({ record: { ref } }) => !isGlanceId(ref) && !refs.has(ref));
    const kept = files.filter((file) => !complete.has(file.seeder) && clock.now() - file.listedMs < KEEP_FILES_MS);
    entries = withDates([...listed, ...kept]);
    return complete.size > 0;
  });

  return async (name, abortOptions) => {
    const isComplete = await refresh(abortOptions);
    const found = selectPublic(name, entries);
    if (found.length > 0 || isComplete) return found;
    const message = 'no seeder has listed the public images. Try again later, or run "quarry status" on the seeder';
    throw new DaemonError('DAEMON_IMAGE_NOT_FOUND', message, { canRetry: true });
  };
}

/** The latest record of each image that `text` means. A name never stands for the id of another image. */
function selectPublic(text: string, entries: readonly PublicEntry[]): PublicEntry[] {
  const byId = entries.filter(({ record }) => record.ref === text);
  const wanted = text.length > MAX_NAME_LENGTH ? undefined : normalName(text);
  const found = byId.length > 0 || isGlanceId(text) ? byId : entries.filter(({ name }) => name === wanted);
  const oldestFirst = found.toSorted((a, b) => a.record.publishedAtMs - b.record.publishedAtMs);
  return [...new Map(oldestFirst.map((entry) => [entry.record.ref, entry])).values()];
}

/** Answers the report `public`. Only a request for the first page asks Glance. */
function createOwnPages(deps: PublicListDeps): (query: unknown, abortOptions: Abortable) => Promise<unknown> {
  let latest: OwnList | undefined;
  const list = cached(deps.clock, async (abortOptions) => {
    try {
      latest = await listOwn(deps, abortOptions);
      deps.warnings.set(WARNING_TOPIC, undefined);
      return latest;
    } catch (error) {
      const message = `cannot list the public images, so their URLs fail: ${messageOf(error)}. Check Glance`;
      deps.warnings.set(WARNING_TOPIC, message, { forMs: WARNING_MS });
      throw error;
    }
  });
  return async (query, abortOptions) => {
    const { images, isComplete } = latest && isLaterPage(query) ? latest : await list(abortOptions);
    return { ...pageOf(images, query), isComplete };
  };
}

/** The images of this seeder that are public and active in Glance now. Without Glance: the files that it seeds. */
async function listOwn(deps: PublicListDeps, abortOptions: Abortable): Promise<OwnList> {
  const { glance, seededImages, catalog, signer } = deps;
  const isComplete = glance !== undefined || seededImages.isComplete;
  const offered: readonly (Partial<OriginImage> & { readonly ref: ImageRef })[] = glance
    ? await Array.fromAsync(glance.listPublic(abortOptions))
    : [...new Set(Array.from(seededImages.references, ({ ref }) => ref))].map((ref) => ({ ref }));
  const listed: Record<'ref' | 'name' | 'record' | 'version', string>[] = [];
  const missingNames = new Set<string>();
  for (const { ref, name = ref, hash, imageBytes } of offered) {
    const records = await catalog.findRecords(ref, abortOptions);
    const own = records.find((one) => isOwnRecord(signer, one));
    const isCurrent = !glance || (own?.imageBytes === imageBytes && own?.hash?.value === hash?.value);
    const isUsable = own?.domain === publicDomain && isCurrent && !isGuestView(ref);
    const version = isUsable && (await deps.versionOf(own, abortOptions));
    const entry = isUsable &&
      version && { ref, name, version, record: Buffer.from(encodeImageRecord(own)).toString('base64') };
    if (entry) listed.push(entry);
    else missingNames.add(normalName(name));
  }
  // The owner of a public image can rename it. It must not take the name of an image that the seeder has not read.
  const images: OwnList['images'] = new Map(
    listed.map(({ ref, name, record, version }) => [
      ref,
      [missingNames.has(normalName(name)) ? ref : name, record, version],
    ]),
  );
  return { images, isComplete };
}

/** Runs `read` once for all callers, and repeats its result or error for `FRESH_MS`. No caller can abort it. */
function cached<T>(
  clock: Clock,
  read: (abortOptions: Abortable) => Promise<T>,
): (abortOptions: Abortable) => Promise<T> {
  let result: Promise<T> | undefined;
  let untilMs = Infinity;
  return (abortOptions) => {
    if (!result || clock.now() >= untilMs) {
      untilMs = Infinity;
      result = within(clock, ANSWER_MS, undefined, read).finally(() => (untilMs = clock.now() + FRESH_MS));
    }
    return unlessAborted(result, abortOptions);
  };
}
