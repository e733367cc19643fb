/** Pins the images that the rules of the section `[pins]` select. */
import { packBytes } from '@quarry/content';
import type { ImageCatalog, ImageRef, ManifestId, PackId, PackStore } from '@quarry/content';
import { findLocalManifests } from '@quarry/pins';
import type { PinService } from '@quarry/pins';
import { createSemaphore, isSameName } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import { globMatcher } from '@quarry/seeder';
import type { ImageDemand } from '../../images/image-demand.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import { latestRecords } from '../../images/list-images.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { metrics, PinnedImage, PinPolicy, RulesReport } from './api.ts';

interface PinRulesDeps {
  readonly store: Pick<PackStore, 'findPack'>;
  readonly catalog: ImageCatalog;
  readonly pins: Pick<PinService, 'pinLocal' | 'unpinLocal' | 'imagesOf'>;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly demand: Pick<ImageDemand, 'perDay' | 'refresh'>;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'set'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An image that a rule selects. */
interface Selected {
  readonly image: ImageRef;
  readonly reason: string;
  readonly perDay: number;
  readonly manifest: ManifestId;
  /** The packs of the image and of its guest view. */
  readonly packs: readonly PackId[];
}

type Pinned = Selected & Pick<PinnedImage, 'addedBytes'>;

const EVERY_MS = 600_000;

export type PinRules = ReturnType<typeof createPinRules>;

export function createPinRules(deps: PinRulesDeps, policy: PinPolicy) {
  const { store, pins, clock, logger } = deps;
  const hasRules = policy.names.length + policy.tags.length + policy.top > 0 || policy.minPerDay !== null;
  const closing = new AbortController();
  const oneAtATime = createSemaphore(1); // two runs at once would remove each other's pins
  let last: RulesReport | undefined;
  let cancelNext = (): void => {};

  async function apply(signal: AbortSignal): Promise<RulesReport> {
    if (policy.top > 0 || policy.minPerDay !== null) await deps.demand.refresh({ signal });
    const selected = hasRules ? await selectImages(deps, policy, signal) : [];
    const { pinned, tooLarge, usedBytes } = choosePins(selected, await diskSizes(store, selected), policy.maxBytes);
    const before = pins.imagesOf('rule');
    const wanted = new Set(pinned.map(({ image }) => image));
    for (const { image, manifest } of pinned) await pins.pinLocal({ owner: 'rule', image, manifest });
    for (const image of before.difference(wanted)) await pins.unpinLocal('rule', image);
    const images = [...before.symmetricDifference(wanted)];
    if (images.length > 0) logger.info('the pin rules pinned or unpinned images', { images });
    if (hasRules) {
      deps.metrics.set('quarry_policy_pinned_bytes', usedBytes);
      deps.metrics.set('quarry_policy_pin_budget_bytes', policy.maxBytes);
    }
    const reported = pinned.map(({ image, reason, perDay, addedBytes }) => ({ image, reason, perDay, addedBytes }));
    last = { policy, pinned: reported, tooLarge, usedBytes };
    return last;
  }
  const applyNow = ({ signal = closing.signal }: AbortOptions): Promise<RulesReport> => {
    const either = AbortSignal.any([signal, closing.signal]);
    return oneAtATime.run(() => apply(either), { signal: either });
  };
  const applyRegularly = (): void => {
    if (hasRules) cancelNext = clock.after(EVERY_MS, applyRegularly);
    applyNow({}).catch((error: unknown) => {
      if (!closing.signal.aborted) logger.error('could not apply the pin rules', { error });
    });
  };
  return {
    /** Applies the rules now and then every ten minutes. Without rules it only removes what earlier rules pinned. */
    start: applyRegularly,
    apply: applyNow,
    /** Reports what the rules pinned last. */
    report: async (options: AbortOptions): Promise<RulesReport> => last ?? (await applyNow(options)),
    async close(): Promise<void> {
      cancelNext();
      closing.abort(new Error('the daemon stops'));
      await oneAtATime.run(async () => {}); // waits for a run in progress
    },
  };
}

/** Images that a rule selects: first by name, then by tag, then by requests, and of each the most requested first. */
async function selectImages(
  { catalog, labels, demand }: PinRulesDeps,
  { names, tags, top, minPerDay }: PinPolicy,
  signal: AbortSignal,
): Promise<readonly Selected[]> {
  const byRule: Selected[][] = [[], [], [], []];
  const records = (await latestRecords(catalog, [], { signal }))
    .map((record) => ({ ...record, perDay: demand.perDay(record.ref) }))
    .sort((a, b) => b.perDay - a.perDay || b.publishedAtMs - a.publishedAtMs);
  for (const [index, { ref: image, perDay }] of records.entries()) {
    const label = labels.of(image);
    const name = names.find((pattern) =>
      label.isOfUser ? pattern === image : [label.name, image].some(globMatcher(pattern)),
    );
    const tag = tags.find((wanted) => label.tags.some((has) => isSameName(has, wanted)));
    const reasons = [
      name !== undefined && `named ${JSON.stringify(name)}`,
      tag !== undefined && `tagged ${JSON.stringify(tag)}`,
      index < top && perDay > 0 && `number ${index + 1} of the ${top} most requested`,
      minPerDay !== null && perDay >= minPerDay && `${perDay.toFixed(1)} requests per day (at least ${minPerDay})`,
    ];
    const rule = reasons.findIndex((reason) => reason !== false);
    const reason = reasons[rule];
    if (!reason) continue;
    const manifests = await findLocalManifests(catalog, image);
    const packs = manifests.flatMap((manifest) => manifest.packs);
    if (manifests[0]) byRule[rule]?.push({ image, manifest: manifests[0].id, packs, reason, perDay });
  }
  return byRule.flat();
}

/** An image that exceeds the budget is left out, and the next one is tried. Packs that images share count once. */
export function choosePins(
  selected: readonly Selected[],
  diskBytes: ReadonlyMap<PackId, number>,
  maxBytes: number,
): { readonly pinned: readonly Pinned[]; readonly tooLarge: readonly string[]; readonly usedBytes: number } {
  const referenced = new Set<PackId>();
  const pinned: Pinned[] = [];
  const tooLarge: string[] = [];
  let usedBytes = 0;
  for (const one of selected) {
    const added = new Set(one.packs).difference(referenced);
    const addedBytes = [...added].reduce((sum, pack) => sum + (diskBytes.get(pack) ?? 0), 0);
    if (usedBytes + addedBytes > maxBytes) {
      tooLarge.push(one.image);
      continue;
    }
    for (const pack of added) referenced.add(pack);
    usedBytes += addedBytes;
    pinned.push({ ...one, addedBytes });
  }
  return { pinned, tooLarge, usedBytes };
}

async function diskSizes(
  store: PinRulesDeps['store'],
  selected: readonly Selected[],
): Promise<ReadonlyMap<PackId, number>> {
  const sizes = new Map<PackId, number>();
  for (const pack of new Set(selected.flatMap(({ packs }) => packs))) {
    const descriptor = await store.findPack(pack);
    if (descriptor) sizes.set(pack, packBytes(descriptor));
  }
  return sizes;
}
