import type { FetchReport, PackWant, Swarm } from '@quarry/content';
import { ImageError } from '@quarry/image';
import { CodedError, createStallWatch, errorCode, formatDuration } from '@quarry/runtime';
import type { PreparerDeps } from './preparer-deps.ts';

/**
 * `Swarm.fetch` for use while Nova is waiting. Resolves to undefined as soon as one of the chunks is unavailable on
 * every host.
 * @throws ImageError IMAGE_STALLED if no host in the cluster receives data of the image for `planMs`; the same errors
 *   as `Swarm.fetch`
 */
export async function fetchFromHosts(
  { swarm, clock, planMs }: Pick<PreparerDeps, 'swarm' | 'clock' | 'planMs'>,
  wants: readonly PackWant[],
  options: NonNullable<Parameters<Swarm['fetch']>[1]>,
): Promise<FetchReport | undefined> {
  const ending = new AbortController();
  const message = `received no image data from other hosts for ${formatDuration(planMs)}`;
  const onStall = (): void => ending.abort(new ImageError('IMAGE_STALLED', message, { canRetry: true }));
  const watch = createStallWatch(clock, planMs, onStall);
  const asProgress =
    <Args extends unknown[]>(listener: ((...args: Args) => void) | undefined) =>
    (...args: Args): void => {
      watch.touch();
      listener?.(...args);
    };
  try {
    watch.touch();
    return await swarm.fetch(wants, {
      ...options,
      onBytes: asProgress(options.onBytes),
      onSpread: asProgress(options.onSpread),
      onQueued: asProgress(options.onQueued),
      onProgress: asProgress(options.onProgress),
      onNoSource: () => ending.abort(new CodedError('SWARM_NO_SOURCE', 'no host has all chunks')),
      signal: options.signal ? AbortSignal.any([options.signal, ending.signal]) : ending.signal,
    });
  } catch (error) {
    if (errorCode(error) === 'SWARM_NO_SOURCE') return undefined;
    throw error;
  } finally {
    watch.stop();
  }
}
