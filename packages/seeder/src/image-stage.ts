/** Decides the stage of one image: after a list, and after a failed read. */
import type { Settling } from './settling.ts';
import { evaluateImage, type WatchPolicy } from './watch-policy.ts';
import type { ListedImage, WatchedImage } from './watch-state.ts';

/** Failed reads after which an image is skipped. */
export const MAX_ATTEMPTS = 8;
/** After this many failed reads of an awaited image, hosts wait only while it is being read. */
export const AWAITED_ATTEMPTS = 2;
/** The pause while hosts still wait. A shorter fault of the origin does not send them there. */
const AWAITED_BACK_OFF_MS = 3000;
/** Doubles after each failure. */
const FIRST_BACK_OFF_MS = 10_000;
const MAX_BACK_OFF_MS = 3_600_000;

export interface ReadFailure {
  readonly message: string;
  /** Whether the image has caused the failure, and not the origin or this host. */
  readonly isItsOwn: boolean;
  readonly wallMs: number;
}

export function afterFailure(image: WatchedImage, { message, isItsOwn, wallMs }: ReadFailure): WatchedImage {
  const attempts = Math.min(isItsOwn ? MAX_ATTEMPTS : MAX_ATTEMPTS - 1, image.attempts + 1);
  if (attempts >= MAX_ATTEMPTS)
    return { ...image, attempts, stage: 'skipped', reason: `given up: ${message}`, notBeforeMs: 0 };
  const usualMs = Math.min(MAX_BACK_OFF_MS, FIRST_BACK_OFF_MS * 2 ** (attempts - 1));
  const delayMs = image.isAwaited && attempts < AWAITED_ATTEMPTS ? AWAITED_BACK_OFF_MS : usualMs;
  return { ...image, attempts, reason: `reading failed: ${message}`, notBeforeMs: wallMs + delayMs };
}

interface EvaluationFacts {
  readonly policy: WatchPolicy;
  readonly settling: Settling;
  readonly wallMs: number;
  readonly isRequested: boolean;
}

/** Decides the state of an image after a list. */
export function evaluated(
  listed: ListedImage,
  known: WatchedImage | undefined,
  { policy, settling, wallMs, ...asked }: EvaluationFacts,
): WatchedImage {
  const isRequested = asked.isRequested || (known?.isRequested === true && known.content === listed.content);
  const { isSelected, rule, priority, reason } = evaluateImage(policy, listed, wallMs, isRequested);
  const { ref, name, imageBytes = 0, content = '', hash, domain, visibility, owner, updatedAtMs } = listed;
  const facts = { ref, name, rule, priority, imageBytes, content, hash, domain, visibility, owner, updatedAtMs };
  const base: WatchedImage = {
    ...facts,
    stage: 'skipped',
    reason,
    isRequested,
    seeded: known?.seeded,
    queuedAtMs: known?.queuedAtMs ?? wallMs,
    attempts: known?.attempts ?? 0,
    notBeforeMs: known?.notBeforeMs ?? 0,
  };
  if (!isSelected) return base;
  const { seeded } = base;
  const isHere = seeded !== undefined && seeded.content === content && seeded.domain === domain;
  if (isHere) return { ...base, stage: 'seeded', attempts: 0, notBeforeMs: 0 };
  const reasonToWait = settling.reasonToWait(listed, wallMs);
  if (reasonToWait !== undefined) return { ...base, reason: reasonToWait, attempts: 0 };
  const isSame = known?.content === content && known.domain === domain;
  if (isSame && known.stage === 'queued') return { ...base, stage: 'queued', isAwaited: known.isAwaited };
  // the same data would fail again
  if (isSame && known.attempts >= MAX_ATTEMPTS) return { ...base, reason: known.reason };
  return queuedWith(base, reason, wallMs);
}

export function queuedWith(image: WatchedImage, reason: string, wallMs: number): WatchedImage {
  return { ...image, stage: 'queued', reason, queuedAtMs: wallMs, attempts: 0, notBeforeMs: 0 };
}
