/**
 * A limited number of connections. If there are too many, the owner with the most loses one, so a host that opens
 * many connections only loses its own.
 */
export interface LimitedConnections<T> {
  /** Returns the connection to drop, if there are too many: perhaps the new one. It does not count any more. */
  add(connection: T, owner: string): T | undefined;
  remove(connection: T): void;
  /** Removes and returns the newest connection of an owner. The owners take turns. */
  take(): T | undefined;
  readonly size: number;
}

export function createLimitedConnections<T>(options: {
  readonly max: number;
  /** Which connection of the owner to drop. */
  readonly drops: 'oldest' | 'newest';
}): LimitedConnections<T> {
  const owners = new Map<T, string>();
  /** In the order of their turns. */
  const byOwner = new Map<string, T[]>();

  const remove = (connection: T): void => {
    const owner = owners.get(connection);
    if (owner === undefined) return;
    owners.delete(connection);
    const connections = byOwner.get(owner) ?? [];
    connections.splice(connections.indexOf(connection), 1);
    if (connections.length === 0) byOwner.delete(owner);
  };
  return {
    add(connection, owner) {
      const own = byOwner.get(owner) ?? [];
      own.push(connection);
      owners.set(connection, owner);
      byOwner.set(owner, own);
      if (owners.size <= options.max) return undefined;
      let most = own;
      for (const connections of byOwner.values()) if (connections.length > most.length) most = connections;
      const dropped = most.at(options.drops === 'oldest' ? 0 : -1) as T;
      remove(dropped);
      return dropped;
    },
    remove,
    take() {
      const [owner, connections] = byOwner.entries().next().value ?? [];
      if (owner === undefined || !connections) return undefined;
      byOwner.delete(owner);
      byOwner.set(owner, connections);
      const newest = connections.at(-1) as T;
      remove(newest);
      return newest;
    },
    get size() {
      return owners.size;
    },
  };
}
