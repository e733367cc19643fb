import { setFlagsFromString } from 'node:v8';

/**
 * Limits V8 heap growth. Each block allocates a few short-lived objects, and on a large machine V8 would let hundreds
 * of MiB of them accumulate. The daemons get such flags from their systemd units, but operators run this command
 * manually.
 */
export function keepHeapSmall(): void {
  setFlagsFromString('--semi-space-growth-factor=1');
  setFlagsFromString('--heap-growing-percent=50');
}
