import type { TransferView } from '@quarry/console';
import type { Clock } from '@quarry/runtime';
import type { QuarrySwarm } from '@quarry/swarm';

export interface TransferViewsDeps {
  readonly clock: Clock;
  readonly self: { readonly peer: string; readonly zone: string };
  readonly fetches: QuarrySwarm['fetches'];
}

/** Two samples that are closer say nothing of a rate. */
const MIN_SAMPLE_MS = 400;
/** Rates are averages over this time. */
const RATE_MS = 5000;

interface Sample {
  readonly atMs: number;
  readonly bytes: number;
}

/** The downloads of this daemon. A rate covers the time since the last call; between calls nothing is counted. */
export function createTransferViews(deps: TransferViewsDeps): () => readonly TransferView[] {
  const { clock, self } = deps;
  const samples = new Map<number, readonly Sample[]>();
  return () => {
    const [nowMs, wallMs] = [clock.now(), clock.wallMs()];
    const views: TransferView[] = [];
    const fetches = deps.fetches();
    const running = new Set(fetches.map(({ id }) => id));
    for (const id of samples.keys()) if (!running.has(id)) samples.delete(id);
    for (const { id, label, beganAtMs, wantedBytes, fetchedBytes, bytesBySource } of fetches) {
      if (label === undefined) continue; // a part of another, which is shown
      const before = (samples.get(id) ?? [{ atMs: beganAtMs, bytes: bytesBySource.local }]).filter(
        ({ atMs }, index, all) => nowMs - atMs <= RATE_MS || index === all.length - 1,
      );
      const [since] = before;
      const passedMs = nowMs - (since?.atMs ?? nowMs);
      const rate = passedMs >= MIN_SAMPLE_MS ? ((fetchedBytes - (since?.bytes ?? 0)) * 1000) / passedMs : 0;
      const isNew = nowMs - (before.at(-1)?.atMs ?? -Infinity) >= MIN_SAMPLE_MS;
      samples.set(id, isNew ? [...before, { atMs: nowMs, bytes: fetchedBytes }] : before);
      views.push({
        fetch: String(id),
        image: label,
        node: self.peer,
        zone: self.zone,
        via: 'swarm',
        beganAtMs: wallMs - (nowMs - beganAtMs),
        doneBytes: fetchedBytes,
        totalBytes: wantedBytes,
        bytesBySource,
        bytesPerSecond: rate,
        etaMs: rate > 0 ? ((wantedBytes - fetchedBytes) * 1000) / rate : null,
      });
    }
    return views;
  };
}
