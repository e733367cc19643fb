/** Maximum number of peers in each table about other hosts. */
const MAX_PEERS = 4096;

/** Sets an entry, and deletes the entry that was set longest ago if the table is full. */
export function remember<Key, Value>(table: Map<Key, Value>, key: Key, value: Value): Value {
  table.delete(key);
  table.set(key, value);
  if (table.size > MAX_PEERS) table.delete(table.keys().next().value as Key);
  return value;
}
