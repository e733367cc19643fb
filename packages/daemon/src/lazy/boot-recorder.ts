import { createAlarm } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { isBoot } from './read-patterns.ts';

/** Records the order in which the chunks of a new lazy file are first read. */
export interface BootRecorder {
  note(chunk: number): void;
  /** Ends the recording before its time. */
  end(): void;
}

/** 512 MiB. A boot of Debian reads a fifth of that. */
const MAX_CHUNKS = 8192;
const MAX_MS = 180_000;
/** A boot has ended when it reads no new chunk for this time. */
const IDLE_MS = 20_000;

/** `onBoot` is called at most once, and only if the reads are those of a boot. */
export function createBootRecorder(clock: Clock, onBoot: (chunks: Uint32Array) => void): BootRecorder {
  const endsAtMs = clock.now() + MAX_MS;
  let chunks: Set<number> | undefined = new Set();
  const end = (): void => {
    const order = [...(chunks ?? [])];
    chunks = undefined;
    alarm.set(undefined);
    if (isBoot(order)) onBoot(Uint32Array.from(order));
  };
  // Nova inspects the file some time before the guest starts. That pause does not end the recording.
  const alarm = createAlarm(clock, () =>
    clock.now() < endsAtMs && !isBoot([...(chunks ?? [])]) ? alarm.set(endsAtMs) : end(),
  );
  return {
    note(chunk) {
      if (!chunks || chunks.has(chunk)) return;
      chunks.add(chunk);
      if (chunks.size < MAX_CHUNKS) alarm.set(Math.min(endsAtMs, clock.now() + IDLE_MS));
      else end();
    },
    end,
  };
}
