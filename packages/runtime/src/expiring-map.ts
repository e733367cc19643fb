import type { Clock } from './clock.ts';

/** A map whose entries expire a fixed time after they are set. When it is full, the oldest entries are evicted. */
export interface ExpiringMap<K, V> {
  readonly get: (key: K) => V | undefined;
  /** Stores and returns `value`. `weight` defaults to 1. */
  set(key: K, value: V, weight?: number): V;
  /** Returns the values, oldest first. */
  values(): V[];
  readonly clear: () => void;
}

export function createExpiringMap<K, V>(
  clock: Pick<Clock, 'after'>,
  { keepMs, maxWeight }: { readonly keepMs: number; readonly maxWeight: number },
): ExpiringMap<K, V> {
  const entries = new Map<K, { readonly value: V; readonly weight: number; readonly cancel: () => void }>();
  let totalWeight = 0;
  const remove = (key: K): void => {
    totalWeight -= entries.get(key)?.weight ?? 0;
    entries.get(key)?.cancel();
    entries.delete(key);
  };
  return {
    get: (key) => entries.get(key)?.value,
    set(key, value, weight = 1) {
      remove(key);
      entries.set(key, { value, weight, cancel: clock.after(keepMs, () => remove(key)) });
      totalWeight += weight;
      while (totalWeight > maxWeight) remove(entries.keys().next().value as K);
      return value;
    },
    values: () => Array.from(entries.values(), ({ value }) => value),
    clear: () => [...entries.keys()].forEach(remove),
  };
}

/** Sets an entry in a map used as an LRU cache, and evicts the oldest entry if the map exceeds `maxSize`. */
export function setRecent<K, V>(map: Map<K, V>, key: K, value: V, maxSize: number): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > maxSize) map.delete(map.keys().next().value as K);
}
