/** Admits and counts the reads from the Glance store that no host is waiting for. See `read-allowances.ts`. */
import { imageKeyOf } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import type { Abortable, Clock } from '@quarry/runtime';
import { allowancesFor, scopeAllowanceOf, type Allowance } from '../read-allowances.ts';
import { SeederError } from '../seeder-error.ts';
import type { ReadGate } from '../signing/signing-port.ts';
import type { WatchedImage } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';

export interface BackgroundReadDeps {
  readonly table: Pick<WatchTable, 'find' | 'allowances'>;
  /** `save` resolves once all changes to the table's allowances are durable, and never rejects. */
  readonly allowanceFile: { save(): Promise<void> };
  /** Returns the allowances that the other seeders have spent. Rejects only with the signal's reason. */
  readonly findSpentElsewhere: (key: ImageKey, options: Abortable) => Promise<readonly string[]>;
  readonly clock: Pick<Clock, 'wallMs'>;
}

/**
 * The accounting for one attempt to sign an image. As a gate, it throws SEEDER_NOT_NEEDED if no host is waiting and the
 * image has no allowance left.
 */
export interface BackgroundRead extends ReadGate {
  /** Call this when data arrives. The read is counted durably before it continues, because the seeder may crash. */
  noteData(): Promise<void>;
  readonly noteSigned: () => Promise<void>;
}

export function beginBackgroundRead(
  deps: BackgroundReadDeps,
  image: WatchedImage,
  { hasWaitingHost, signal }: Abortable & { readonly hasWaitingHost: () => boolean },
): BackgroundRead {
  const { table, allowanceFile, findSpentElsewhere, clock } = deps;
  const { allowances } = table;
  const ofScope = scopeAllowanceOf(image);
  const current = (): WatchedImage => table.find(image.ref) ?? image;
  let admitted: Allowance | undefined;
  let used: ReadonlySet<Allowance> | undefined;

  const choose = (spentElsewhere: readonly string[]): Allowance => {
    const spent = [...allowances.findSpent(image, clock.wallMs()), ...spentElsewhere];
    const allowance = allowancesFor({ ...image, needsBackgroundRead: current().needsBackgroundRead }).find(
      (one) => !spent.includes(one),
    );
    if (allowance) return allowance;
    const message = 'a seeder has already read the image, and will read it again only when a host is waiting for it';
    throw new SeederError('SEEDER_NOT_NEEDED', message);
  };
  const isExempt = (): boolean => image.isRetriedByOperator === true || hasWaitingHost();
  return {
    check() {
      if (!isExempt()) choose([]);
    },
    async admit() {
      const key = imageKeyOf({ ...image, hash: image.hash });
      if (!key || isExempt()) return;
      const spentElsewhere = await findSpentElsewhere(key, { signal });
      // The daily allowance is not copied, because the seeders would keep each other from renewing it.
      if (spentElsewhere.includes(ofScope)) allowances.spend(image, ofScope, clock.wallMs());
      if (!isExempt()) admitted = choose(spentElsewhere);
    },
    async noteData() {
      if (used || (!admitted && current().isAwaited)) return;
      used = new Set([ofScope, admitted ?? ofScope]);
      for (const allowance of used) allowances.noteStart(image, allowance, clock.wallMs());
      await allowanceFile.save();
    },
    async noteSigned() {
      const spent = new Set(used);
      if (used && current().needsBackgroundRead) spent.add('daily');
      // However the seeder obtained a public image, it has now had all of its chunks.
      if (ofScope === 'public') spent.add(ofScope);
      for (const allowance of spent) allowances.spend(image, allowance, clock.wallMs());
      if (spent.size > 0 && image.hash) await allowanceFile.save();
    },
  };
}
