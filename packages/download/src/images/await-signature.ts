import type { ImageKey, PeerId, Swarm } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { formatDuration, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { SeederCalls } from './images-port.ts';

export interface AwaitSignatureDeps extends Pick<SeederCalls, 'seedersFor' | 'askSeeder'> {
  readonly clock: Clock;
  /** The name of a seeder for operators. */
  readonly nameOf: (peer: PeerId) => string;
}

type WaitOptions = Parameters<Swarm['awaitSignature']>[1];

/** The pause between two polls doubles, so a small image is found soon, and a storm does not keep the seeder busy. */
const FIRST_PAUSE_MS = 100;
const MAX_PAUSE_MS = 2000;
/** Maximum wait for all seeders. A proxy may close connections that are silent for ten minutes. */
export const MAX_WAIT_MS: number = 8 * 60_000;

/** See `Swarm.awaitSignature`. All hosts ask the seeders in the same order, so only one seeder reads the image. */
export async function awaitSignature(deps: AwaitSignatureDeps, key: ImageKey, options: WaitOptions): Promise<void> {
  const untilMs = deps.clock.now() + MAX_WAIT_MS;
  const reasons: string[] = [];
  for (const seeder of deps.seedersFor(key.ref)) {
    const name = deps.nameOf(seeder);
    const reason = await awaitSeeder(deps, seeder, key, { ...options, untilMs });
    if (reason === undefined) return;
    reasons.push(`seeder ${name}: ${reason}`);
  }
  const reason = reasons.join('; ') || 'no seeder is connected';
  throw new SwarmError('SWARM_NOT_SIGNED', `no seeder has signed image ${key.ref} (${reason})`, { canRetry: true });
}

/** Resolves to undefined when the seeder has signed the image, or to the reason why this host stops waiting. */
async function awaitSeeder(
  { clock, seedersFor, askSeeder }: AwaitSignatureDeps,
  seeder: PeerId,
  key: ImageKey,
  { signal, stallMs, untilMs, awaitsView = false }: WaitOptions & { readonly untilMs: number },
): Promise<string | undefined> {
  let workedBytes: number | undefined;
  let movedAtMs = clock.now();
  let kind: 'await' | 'follow' = 'await';
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = Math.min(MAX_PAUSE_MS, 2 * pauseMs)) {
    let problem = `it has made no progress for ${formatDuration(stallMs)}`;
    try {
      const answer = await askSeeder(seeder, { kind, key }, { signal });
      if (answer.state === 'signed' && awaitsView && kind === 'await') {
        kind = 'follow';
        continue;
      }
      if (answer.state === 'signed') return undefined;
      if (answer.state !== 'working') return answer.reason;
      if (answer.workedBytes !== workedBytes) movedAtMs = clock.now();
      workedBytes = answer.workedBytes;
    } catch (error) {
      // One lost call to a busy seeder must not send all hosts to the origin.
      signal?.throwIfAborted();
      problem = `it does not answer: ${messageOf(error)}`;
      if (!seedersFor(key.ref).includes(seeder)) return problem;
    }
    if (clock.now() - movedAtMs >= stallMs) return problem;
    if (clock.now() >= untilMs) return `it needs more than ${formatDuration(MAX_WAIT_MS)}`;
    await clock.sleep(pauseMs, { signal });
  }
}
