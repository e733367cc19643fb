import type { BytesBySource } from '@quarry/content';
import type { Preparation } from '@quarry/gateway';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { within } from '../../common/waiting.ts';

export type RunOptions = Parameters<Preparation['run']>[0];

/** Timeout for each step before Nova gets the metadata. */
export const PLAN_MS = 10_000;
/** Timeout for a preparation. Our haproxy.cfg closes connections that are silent for ten minutes. */
const PREPARE_MS = 8 * 60_000;

interface Work {
  /** Has the placer replace Nova's download. Without `onBuilt`, Nova will not open its file. */
  place(options: Abortable & { readonly onBuilt?: (() => void) | undefined }): Promise<BytesBySource>;
  onPlaced(result: { readonly durationMs: number; readonly bytesBySource: BytesBySource }): void;
  /** `isCut`: the ordinary download cannot follow, so Nova's action fails. */
  onFailed(error: unknown, isCut: boolean): void;
  /** Ends the work, after which Nova gets the ordinary download if that is still possible. */
  readonly stopping?: AbortSignal;
}

/** Does the work within the time limit, and keeps the laws of `Preparation.run`. */
export async function runPreparation(clock: Clock, { beginAnswer, signal }: RunOptions, work: Work): Promise<boolean> {
  const startedAtMs = clock.now();
  let hasBegun = false;
  const onBuilt =
    beginAnswer &&
    ((): void => {
      hasBegun = true;
      beginAnswer();
    });
  try {
    const ending = AbortSignal.any([signal, work.stopping ?? signal]);
    const bytesBySource = await within(clock, PREPARE_MS, ending, (waiting) => work.place({ ...waiting, onBuilt }));
    work.onPlaced({ durationMs: clock.now() - startedAtMs, bytesBySource });
    return true;
  } catch (error) {
    const isCut = hasBegun || signal.aborted;
    work.onFailed(error, isCut);
    if (isCut) throw error;
    return false;
  }
}

/** The level at which the reason for an ordinary download is logged. */
export function levelOf(error: unknown): 'warn' | 'info' {
  return ['PLACER_WRONG_HASH', 'PLACER_NO_DOWNLOAD', 'PLACER_FAILED'].includes(errorCode(error) ?? '')
    ? 'warn'
    : 'info';
}
