/**
 * The images that clients may read without a token. A record does not show that: community images have the public
 * domain too, and records outlast a change in Glance. So the seeders decide, and hosts ask them for the whole list. A
 * name that a client sends never leaves its host.
 */
import { decodeImageRecord, encodeImageRecord, isGlanceId, isGuestView, publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, OriginImage, Signer } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { errorCode, normalName, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { SeededImages } from '@quarry/seeder/signing';
import * as v from 'valibot';
import type { MemberReports } from '../cluster/member-reports.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { DaemonError } from '../common/daemon-error.ts';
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
  readonly signer: Pick<Signer, 'publicKey'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly glance: Pick<GlanceOrigin, 'listPublic'> | undefined;
  readonly seededImages: SeededImages;
  readonly versionOf: VersionOf;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReport'>;
  readonly memberReports: Pick<MemberReports, 'provide'>;
  readonly trustsPeer: (peer: string) => boolean;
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
/** Maximum size of the entries of one list. An answer to a peer has at most 1 MiB. */
const MAX_LIST_BYTES = 1_000_000;
/** A name has at most 255 characters, and more when it is decomposed. */
const MAX_NAME_LENGTH = 1024;

/** A name, a record in base64, and a version. */
const sentEntry = v.tuple([v.string(), v.string(), v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/))]);
/** `isComplete` is false while the seeder still reads its files. */
const sentList = v.object({ images: v.array(sentEntry), isComplete: v.boolean() });
type SentList = v.InferOutput<typeof sentList>;

/**
 * Returns a function that finds the public image with an id, or else those with a name. It rejects with
 * DAEMON_IMAGE_NOT_FOUND if it finds none and no seeder has sent a complete list.
 */
export function createPublicList(
  deps: PublicListDeps,
): (name: string, abortOptions: Abortable) => Promise<PublicEntry[]> {
  const { self, swarm, clock, logger } = deps;
  const ownList = self.role === 'seeder' ? cached(clock, (abortOptions) => listOwn(deps, abortOptions)) : undefined;
  if (ownList) deps.memberReports.provide('public', (_, abortOptions) => ownList(abortOptions), { isForAll: true });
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
      const sent = await (member
        ? swarm.requestReport(member.peer, 'public', {}, abortOptions)
        : ownList?.(abortOptions));
      const { images, isComplete } = v.parse(sentList, sent);
      for (const [name, encoded, version] of images) {
        const record = decodeImageRecord(Buffer.from(encoded, 'base64'));
        listed.push({ name: normalName(name), record, version, seeder, listedMs: clock.now() });
      }
      if (isComplete) complete.add(seeder);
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
    const message = 'no seeder has listed the public images. Try again later, or run "quarry doctor" on the seeder';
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

/** The images of this seeder that are public and active in Glance now. Without Glance: the files that it seeds. */
async function listOwn(deps: PublicListDeps, abortOptions: Abortable): Promise<SentList> {
  const { glance, seededImages, catalog, signer } = deps;
  const isComplete = glance !== undefined || seededImages.isComplete;
  const offered: readonly (Partial<OriginImage> & { readonly ref: ImageRef })[] = glance
    ? await Array.fromAsync(glance.listPublic(abortOptions))
    : [...new Set(Array.from(seededImages.references, ({ ref }) => ref))].map((ref) => ({ ref }));
  const listed: Record<'ref' | 'name' | 'record' | 'version', string>[] = [];
  const missingNames = new Set<string>();
  let bytes = 0;
  for (const { ref, name = ref, hash, imageBytes } of offered) {
    const records = bytes > MAX_LIST_BYTES ? [] : await catalog.findRecords(ref, abortOptions);
    const own = records.find(({ publisher }) => Buffer.compare(publisher, signer.publicKey) === 0);
    const isCurrent = !glance || (own?.imageBytes === imageBytes && own?.hash?.value === hash?.value);
    const isUsable = own?.domain === publicDomain && isCurrent && !isGuestView(ref);
    const version = isUsable && (await deps.versionOf(own, abortOptions));
    const entry = isUsable &&
      version && { ref, name, version, record: Buffer.from(encodeImageRecord(own)).toString('base64') };
    if (entry) bytes += Buffer.byteLength(JSON.stringify(entry));
    if (entry && bytes <= MAX_LIST_BYTES) listed.push(entry);
    else missingNames.add(normalName(name));
  }
  // The owner of a public image can rename it. It must not take the name of an image that the seeder has not read.
  return {
    images: listed.map(({ ref, name, record, version }) => [
      missingNames.has(normalName(name)) ? ref : name,
      record,
      version,
    ]),
    isComplete: isComplete && bytes <= MAX_LIST_BYTES,
  };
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
