import { getEventListeners } from 'node:events';
import { expect, test, vi } from 'vitest';
import { abortable } from '../src/concurrency.ts';

test.for(['before', 'during', 'after'])(
  'rejects and cancels any started work if the signal is aborted %s start()',
  async (when) => {
    const controller = new AbortController();
    const cancel = vi.fn();
    if (when === 'before') controller.abort('reason');
    const waiting = abortable(controller.signal, () => {
      if (when === 'during') controller.abort('reason');
      return cancel;
    });
    controller.abort('reason');
    await expect(waiting).rejects.toBe('reason');
    expect(cancel).toHaveBeenCalledTimes(when === 'before' ? 0 : 1);
  },
);

test.for(['during', 'after'])('leaves no abort listener behind when resolved %s start()', async (when) => {
  const { signal } = new AbortController();
  const result = await abortable<number>(signal, (resolve) => {
    if (when === 'during') resolve(1);
    else queueMicrotask(() => resolve(1));
    return () => {};
  });
  expect(result).toBe(1);
  expect(getEventListeners(signal, 'abort')).toEqual([]);
});
