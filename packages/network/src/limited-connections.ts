/**
 * A bounded set of connections, each with an owner such as a peer or an address. When the limit is exceeded, the owner
 * with the most connections loses one, so a host that opens many connections only displaces its own.
 */
export interface LimitedConnections<T> {
  /** If the limit is exceeded, removes and returns the connection to drop, which may be the one just added. */
  add(connection: T, owner: string): T | undefined;
  remove(connection: T): void;
  /** Removes and returns the newest connection of the next owner, in round-robin order. */
  take(): T | undefined;
  readonly size: number;
}

export function createLimitedConnections<T>(options: {
  readonly max: number;
  /** Which of the owner's connections to drop. */
  readonly drops: 'oldest' | 'newest';
}): LimitedConnections<T> {
  const owners = new Map<T, string>();
  /** Connections by owner, in round-robin order. */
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
