import { describe, expect, test } from 'vitest';
import { createSemaphore } from '../src/concurrency.ts';

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe('semaphore', () => {
  test('limits concurrency, and starts queued work in FIFO order', async () => {
    const semaphore = createSemaphore(2);
    const gates = Array.from({ length: 5 }, () => Promise.withResolvers<void>());
    const started: number[] = [];
    const all = gates.map((gate, i) =>
      semaphore.run(async () => {
        started.push(i);
        await gate.promise;
        return i;
      }),
    );
    await turn();
    expect([started, semaphore.active, semaphore.waiting]).toEqual([[0, 1], 2, 3]);
    gates[1]?.resolve();
    await turn();
    expect([started, semaphore.active, semaphore.waiting]).toEqual([[0, 1, 2], 2, 2]);
    for (const gate of gates) gate.resolve();
    expect(await Promise.all(all)).toEqual([0, 1, 2, 3, 4]);
    expect(started).toEqual([0, 1, 2, 3, 4]);
    expect([semaphore.active, semaphore.waiting]).toEqual([0, 0]);
  });

  test('releases the slot when the work rejects or throws', async () => {
    const semaphore = createSemaphore(1);
    const failing = semaphore.run(() => Promise.reject(new Error('broken')));
    const throwing = semaphore.run(() => {
      throw new Error('thrown synchronously');
    });
    const last = semaphore.run(() => Promise.resolve('done'));
    await expect(failing).rejects.toThrow('broken');
    await expect(throwing).rejects.toThrow('thrown synchronously');
    expect(await last).toBe('done');
    expect(semaphore.active).toBe(0);
  });

  test('does not leak a slot when a queued caller cancels', async () => {
    const semaphore = createSemaphore(1);
    const gate = Promise.withResolvers<void>();
    const first = semaphore.run(() => gate.promise);
    const controller = new AbortController();
    let hasRun = false;
    const leaver = semaphore.run(async () => void (hasRun = true), { signal: controller.signal });
    const stayer = semaphore.run(() => Promise.resolve('done'));
    controller.abort(new Error('enough'));
    await expect(leaver).rejects.toThrow('enough');
    expect(semaphore.waiting).toBe(1);
    gate.resolve();
    await first;
    expect(await stayer).toBe('done');
    expect([hasRun, semaphore.active, semaphore.waiting]).toEqual([false, 0, 0]);
  });

  test('rejects a caller whose signal is already aborted, even if a slot is free', async () => {
    const semaphore = createSemaphore(1);
    const late = semaphore.run(() => Promise.resolve(), { signal: AbortSignal.abort(new Error('late')) });
    await expect(late).rejects.toThrow('late');
    expect(semaphore.active).toBe(0);
  });

  test('keeps the slot for admitted work even if its signal is aborted afterwards', async () => {
    const semaphore = createSemaphore(1);
    const controller = new AbortController();
    const gate = Promise.withResolvers<string>();
    const work = semaphore.run(() => gate.promise, { signal: controller.signal });
    controller.abort(new Error('enough'));
    await turn();
    expect(semaphore.active).toBe(1);
    gate.resolve('done');
    expect(await work).toBe('done');
    expect(semaphore.active).toBe(0);
  });

  test.for([0, -1, 1.5, Number.NaN, Infinity])('rejects %d as a concurrency limit', (limit) => {
    expect(() => createSemaphore(limit)).toThrow(TypeError);
  });
});
