import type { Clock, Lifecycle } from '@quarry/runtime';
import { requireQemuImg, type SetQemuImgWarning } from './qemu-img.ts';

const RECHECK_MS = 60_000;

/**
 * Wraps `setQemuImgWarning` so that qemu-img is checked periodically while the warning is raised, because the next
 * conversion can be hours away. `onUsable` is called when the warning clears.
 */
export function recheckQemuImg(
  { clock, setQemuImgWarning }: { readonly clock: Clock; readonly setQemuImgWarning: SetQemuImgWarning },
  lifecycle: Lifecycle,
  onUsable: () => void,
): SetQemuImgWarning {
  const { signal } = lifecycle;
  let cancelRecheck: (() => void) | undefined;
  const recheck = (): void => {
    requireQemuImg(warn, { signal, isNice: true }).catch(() => {}); // the warning reports the error
  };
  const warn: SetQemuImgWarning = (message) => {
    if (signal.aborted) return;
    const wasRaised = cancelRecheck !== undefined;
    cancelRecheck?.();
    cancelRecheck = message === undefined ? undefined : clock.after(RECHECK_MS, recheck);
    setQemuImgWarning(message);
    if (wasRaised && message === undefined) onUsable();
  };
  lifecycle.onClose('the qemu-img check', () => cancelRecheck?.());
  return warn;
}
