import { join } from 'node:path';
import type { PlainOrder } from '../cluster/daemon-swarm.ts';
import type { ControlView } from '../daemon.ts';
import { finiteOrNull } from '../json.ts';
import { openStateFile } from '../state-file.ts';
import type { Warnings } from '../warnings.ts';

/** A signed order, as the swarm carries it. */
export interface StandingOrder {
  readonly word: PlainOrder;
  /** Peer id. */
  readonly issuer: string;
  /** What the order changes. Of two orders about the same thing the later one counts. */
  readonly subject: string;
  /** The signed order as it is sent to peers, base64. */
  readonly signed: string;
}

export type OrderFile = Awaited<ReturnType<typeof openOrderFile>>;

/**
 * The orders that this node follows, over restarts: it passes them on, and a grantor of the budget must not come back with another.
 * `read` makes an order of what is in the file; undefined for what is none.
 */
export async function openOrderFile(
  directory: string,
  read: (signed: string) => StandingOrder | undefined,
  warnings: Warnings,
) {
  const isValid = (value: unknown): value is readonly string[] =>
    Array.isArray(value) && value.every((item) => typeof item === 'string' && read(item) !== undefined);
  const loss = 'this host uses its configuration until another host sends it the settings of the cluster again';
  const options = { absent: [], isValid, loss, warnings };
  const file = await openStateFile<readonly string[]>(join(directory, 'orders.json'), options);
  const all = new Map(file.value.flatMap((signed) => read(signed) ?? []).map((order) => [order.subject, order]));
  return {
    get all(): readonly StandingOrder[] {
      return [...all.values()];
    },
    /** The ordered budget. Undefined: each host uses the one of its configuration. Null stands for no limit. */
    get budget(): NonNullable<ControlView['clusterBudget']> | undefined {
      const word = [...all.values()].find((order) => order.word.kind === 'budget')?.word;
      if (word?.kind !== 'budget') return undefined;
      return { bytesPerSecond: finiteOrNull(word.budget.bytesPerSecond), reads: finiteOrNull(word.budget.reads) };
    },
    async keep(order: StandingOrder): Promise<void> {
      const others = [...all.values()].filter(({ subject }) => subject !== order.subject);
      await file.set([...others, order].map(({ signed }) => signed));
      all.set(order.subject, order);
    },
  };
}
