import { imageRef, packBytes } from '@quarry/content';
import type { ImageCatalog, Manifest, PackId, PackStore } from '@quarry/content';
import { dataBytesOf } from '@quarry/image';
import { createSemaphore, isSameName } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import { globMatcher } from '@quarry/seeder';
import type { ImageDemand } from '../../images/image-demand.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import { findLocalView, latestRecords, presentBytes } from '../../images/list-images.ts';
import { OPERATOR_PIN, RULE_PIN, rulePinReason } from '../../images/store-budget.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { metrics, PinnedImage, PinnedView, PinPolicy, PinsView } from './api.ts';

interface PinServiceDeps {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly demand: Pick<ImageDemand, 'perDay' | 'refresh'>;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'set'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An image that a rule selects. */
interface Selected {
  readonly image: string;
  readonly reason: string;
  readonly perDay: number;
  readonly manifest: Manifest;
  /** Packs that are pinned with those of the manifest: those of the guest view. */
  readonly otherPacks?: readonly PackId[] | undefined;
}

type Pinned = PinnedImage & Selected;

const packsOf = ({ manifest, otherPacks = [] }: Selected): PackId[] => [...new Set([...manifest.packs, ...otherPacks])];

const EVERY_MS = 600_000;

export type PinService = ReturnType<typeof createPinService>;

export function createPinService(deps: PinServiceDeps, policy: PinPolicy) {
  const { store, clock, logger } = deps;
  const hasRules = policy.names.length + policy.tags.length + policy.top > 0 || policy.minPerDay !== null;
  const closing = new AbortController();
  const oneAtATime = createSemaphore(1); // two runs at once would remove each other's pins
  let last: ReturnType<typeof choosePins> | undefined;

  async function apply(signal: AbortSignal): Promise<ReturnType<typeof choosePins>> {
    if (policy.top > 0 || policy.minPerDay !== null) await deps.demand.refresh({ signal });
    const selected = hasRules ? await selectImages(deps, policy, signal) : [];
    const chosen = choosePins(selected, await diskSizes(store, selected), policy.maxBytes);
    const before = await findPins(store, RULE_PIN);
    const wanted = new Map(chosen.pinned.map((one) => [one.image, packsOf(one)]));
    const changes = [...new Set([...before.keys(), ...wanted.keys()])].filter(
      (image) => !isSame(before.get(image) ?? [], wanted.get(image) ?? []),
    );
    for (const image of changes) {
      const packs = wanted.get(image) ?? [];
      const reference = store.reference(packs); // no pack may be evicted between the two steps
      try {
        await store.unpin(rulePinReason(image));
        if (packs.length > 0) await store.pin(packs, rulePinReason(image));
      } finally {
        reference.release();
      }
    }
    if (changes.length > 0) logger.info('the pin rules pinned or unpinned images', { images: changes });
    last = chosen;
    if (!hasRules) return chosen;
    deps.metrics.set('quarry_policy_pinned_images', chosen.pinned.length);
    deps.metrics.set('quarry_policy_pinned_bytes', chosen.usedBytes);
    deps.metrics.set('quarry_policy_pin_budget_bytes', policy.maxBytes);
    return chosen;
  }
  const applyNow = ({ signal = closing.signal }: AbortOptions): ReturnType<typeof apply> => {
    const either = AbortSignal.any([signal, closing.signal]);
    return oneAtATime.run(() => apply(either), { signal: either });
  };
  const keepApplying = async (): Promise<void> => {
    while (!closing.signal.aborted) {
      await applyNow({}).catch((error: unknown) => {
        if (!closing.signal.aborted) logger.error('could not apply the pin rules', { error });
      });
      if (!hasRules) return;
      await clock.sleep(EVERY_MS, closing).catch(() => {});
    }
  };
  const viewOf = async ({ pinned, tooLarge, usedBytes }: ReturnType<typeof choosePins>): Promise<PinsView> => {
    const viewsOf = (pins: readonly Pinned[]): Promise<PinnedView[]> =>
      Promise.all(
        pins.map(async ({ image, reason, perDay, addedBytes, manifest }) => ({
          image,
          reason,
          perDay,
          addedBytes,
          name: deps.labels.of(imageRef(image)).name,
          hereBytes: (await presentBytes(store, manifest)) ?? 0,
          wantedBytes: dataBytesOf(manifest),
        })),
      );
    const byHand = [...(await findPins(store, OPERATOR_PIN)).keys()];
    const selected = await selectByHand(deps, byHand, closing.signal);
    const { pinned: pinnedByHand } = choosePins(selected, await diskSizes(store, selected), Infinity);
    return {
      policy,
      pinned: await viewsOf(pinned),
      tooLarge,
      byHand,
      pinnedByHand: await viewsOf(pinnedByHand),
      usedBytes,
    };
  };
  return {
    /** Applies the rules now and then every ten minutes. Without rules it only removes what earlier rules pinned. */
    start: (): void => void keepApplying(),
    /** Applies the rules now. */
    apply: async (options: AbortOptions): Promise<PinsView> => await viewOf(await applyNow(options)),
    /** Reports what the rules pinned last. */
    view: async (options: AbortOptions): Promise<PinsView> => await viewOf(last ?? (await applyNow(options))),
    async close(): Promise<void> {
      closing.abort(new Error('the daemon stops'));
      await oneAtATime.run(async () => {}); // waits for a run in progress
    },
  };
}

/** Images that a rule selects: first by name, then by tag, then by requests, and of each the most requested first. */
async function selectImages(
  { catalog, labels, demand }: PinServiceDeps,
  { names, tags, top, minPerDay }: PinPolicy,
  signal: AbortSignal,
): Promise<readonly Selected[]> {
  const byRule: Selected[][] = [[], [], [], []];
  const records = (await latestRecords(catalog, [], { signal }))
    .map((record) => ({ ...record, perDay: demand.perDay(record.ref) }))
    .sort((a, b) => b.perDay - a.perDay || b.publishedAtMs - a.publishedAtMs);
  for (const [index, { ref: image, manifest: id, perDay }] of records.entries()) {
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
    const manifest = reason ? await catalog.findManifest(id, { signal }) : undefined;
    if (reason && manifest) byRule[rule]?.push(await withView(catalog, { image, manifest, reason, perDay }));
  }
  return byRule.flat();
}

/** The images that an operator pinned. */
async function selectByHand(
  { catalog, demand }: PinServiceDeps,
  images: readonly string[],
  signal: AbortSignal,
): Promise<readonly Selected[]> {
  const selected: Selected[] = [];
  for (const { ref: image, manifest: id } of await latestRecords(catalog, [], { signal })) {
    const manifest = images.includes(image) ? await catalog.findManifest(id, { signal }) : undefined;
    const perDay = demand.perDay(image);
    if (manifest) selected.push(await withView(catalog, { image, manifest, reason: 'quarry pin', perDay }));
  }
  return selected;
}

async function withView(catalog: ImageCatalog, selected: Selected): Promise<Selected> {
  return { ...selected, otherPacks: (await findLocalView(catalog, imageRef(selected.image)))?.packs };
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
    const added = new Set(packsOf(one)).difference(referenced);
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

async function diskSizes(store: PackStore, selected: readonly Selected[]): Promise<ReadonlyMap<PackId, number>> {
  const sizes = new Map<PackId, number>();
  for (const pack of new Set(selected.flatMap(packsOf))) {
    const descriptor = await store.findPack(pack);
    if (descriptor) sizes.set(pack, packBytes(descriptor));
  }
  return sizes;
}

/** The packs of each image that is pinned with this kind of reason. */
async function findPins(store: PackStore, kind: string): Promise<ReadonlyMap<string, readonly PackId[]>> {
  const pins = [...(await store.pins())].filter(([reason]) => reason.startsWith(kind));
  return new Map(pins.map(([reason, packs]) => [reason.slice(kind.length), packs]));
}

function isSame(packs: readonly PackId[], before: readonly PackId[]): boolean {
  return new Set(packs).symmetricDifference(new Set(before)).size === 0;
}
