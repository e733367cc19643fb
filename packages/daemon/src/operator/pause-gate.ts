import type { Origin } from '@quarry/content';
import { unlessAborted } from '../waiting.ts';

export type PauseGate = ReturnType<typeof createPauseGate>;

/** The gate is shut while an operator has paused reads from the origin. */
export function createPauseGate() {
  let opening: PromiseWithResolvers<void> | undefined;
  return {
    setShut(isShut: boolean): void {
      if (!isShut) opening?.resolve();
      opening = isShut ? (opening ?? Promise.withResolvers()) : undefined;
    },
    /** Resolves when the gate is open. Rejects with the signal's reason. */
    async pass(signal: AbortSignal | undefined): Promise<void> {
      if (opening) await unlessAborted(opening.promise, { signal });
    },
  };
}

/** Reads nothing while the gate is shut. A running read pauses after its current buffer. */
export function pausableOrigin(origin: Origin, gate: PauseGate): Origin {
  return {
    kind: origin.kind,
    describe: (ref, waiting) => origin.describe(ref, waiting),
    list: (waiting) => origin.list(waiting),
    holesOf: async (image, waiting) => (await origin.holesOf?.(image, waiting)) ?? [],
    canRange: (image) => origin.canRange(image),
    fileOf: (image) => origin.fileOf?.(image),
    async *open(image, options = {}) {
      await gate.pass(options.signal);
      for await (const part of origin.open(image, options)) {
        yield part;
        await gate.pass(options.signal);
      }
    },
    close: () => origin.close(),
  };
}
