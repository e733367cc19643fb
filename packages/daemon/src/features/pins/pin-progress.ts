import type { ListedPin } from './api.ts';

export interface GroupProgress {
  /** Uncompressed bytes that each host needs, excluding zeros. */
  readonly wantedBytes: number;
  /** From 0 to 100, where 100 means that every pin is complete. Null until a host has the image's manifest. */
  readonly percent: number | null;
}

/** Combines the progress of one image's pins on several hosts, for `quarry pin` and the console. */
export function progressOfPins(
  pins: readonly Pick<ListedPin, 'state' | 'wantedBytes' | 'presentBytes'>[],
): GroupProgress {
  const wantedBytes = Math.max(0, ...pins.map((pin) => pin.wantedBytes));
  const isComplete = pins.every(({ state }) => state === 'complete');
  if (wantedBytes === 0) return { wantedBytes, percent: isComplete ? 100 : null };
  const presentBytes = pins.reduce((sum, pin) => sum + pin.presentBytes, 0);
  const percent = Math.floor((100 * presentBytes) / (wantedBytes * pins.length));
  return { wantedBytes, percent: Math.min(percent, isComplete ? 100 : 99) };
}
