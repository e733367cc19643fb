import type { Clock, Random, Logger } from '@quarry/runtime';
import type { Network } from './ports/network.ts';

/** The dependencies of most parts of the swarm. */
export interface BaseDeps {
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

/**
 * Dependencies with a lifetime. When `closing` aborts, all handlers, subscriptions and listeners that were registered
 * with this `network` are removed, and all timers of `clock.after` are cancelled. So a part in a scope needs no `stop`.
 */
export interface Scope extends BaseDeps {
  readonly closing: AbortSignal;
  /** Calls `undo` when the scope closes, or now if it is closed. The returned function calls it earlier. */
  readonly onClose: (undo: () => void) => () => void;
}

export function createScope({ network, clock, random, logger }: BaseDeps, closing: AbortSignal): Scope {
  const open = new Set<() => void>();
  const onClose: Scope['onClose'] = (undo) => {
    const end = (): void => {
      if (open.delete(end)) undo();
    };
    open.add(end);
    if (closing.aborted) end();
    return end;
  };
  closing.addEventListener('abort', () => {
    for (const end of open) end();
  });
  return {
    random,
    logger,
    closing,
    onClose,
    network: overriding(network, {
      handle: (...args) => onClose(network.handle(...args)),
      subscribe: (...args) => onClose(network.subscribe(...args)),
      listen: (events) => onClose(network.listen(events)),
    }),
    clock: overriding(clock, {
      after(ms, callback) {
        const cancel = clock.after(ms, () => {
          open.delete(end);
          callback();
        });
        const end = onClose(cancel);
        return end;
      },
    }),
  };
}

/** An object that inherits everything from `base` except these members. */
export function overriding<T extends object>(base: T, members: Partial<T>): T {
  return Object.assign(Object.create(base) as T, members);
}
