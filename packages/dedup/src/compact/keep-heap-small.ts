import { setFlagsFromString } from 'node:v8';

/**
 * Each block makes a few short-lived objects. On a large machine, V8 would let hundreds of MiB of them gather. Daemons
 * get such flags from their units, but an operator starts this command by hand.
 */
export function keepHeapSmall(): void {
  setFlagsFromString('--semi-space-growth-factor=1');
  setFlagsFromString('--heap-growing-percent=50');
}
