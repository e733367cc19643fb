import type { Abortable } from '@quarry/runtime';

/**
 * Yields the items of a generator, and produces each one while the caller works on the previous one. The caller
 * disposes of the items that it receives. If it stops early, the generator is aborted and its unused item is disposed of.
 */
export async function* oneAhead<Item extends object & Partial<AsyncDisposable>>(
  produce: (options: Abortable) => AsyncGenerator<Item, void>,
  { signal }: Abortable,
): AsyncGenerator<Item, void> {
  const ending = new AbortController();
  const items = produce({ signal: AbortSignal.any([signal, ending.signal]) });
  let next = items.next();
  try {
    for (let step = await next; !step.done; step = await next) {
      next = items.next();
      next.catch(() => {}); // thrown when the caller asks for this item
      yield step.value;
    }
  } finally {
    ending.abort();
    const unused = await next.catch(() => undefined); // already thrown, or no longer of interest
    await items.return();
    await unused?.value?.[Symbol.asyncDispose]?.();
  }
}
