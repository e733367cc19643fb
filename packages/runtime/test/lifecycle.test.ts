import { describe, expect, test } from 'vitest';
import { createLifecycle } from '../src/lifecycle.ts';

describe('lifecycle', () => {
  test('closes resources sequentially, in reverse order of registration', async () => {
    const lifecycle = createLifecycle();
    const seen: string[] = [];
    for (const name of ['cache', 'swarm', 'server']) {
      lifecycle.onClose(name, async () => {
        seen.push(`${name} starts`);
        await Promise.resolve();
        seen.push(`${name} finishes`);
      });
    }
    await lifecycle.close();
    expect(seen).toEqual([
      'server starts',
      'server finishes',
      'swarm starts',
      'swarm finishes',
      'cache starts',
      'cache finishes',
    ]);
  });

  test("aborts the lifecycle's signal with the given reason before any close callback runs", async () => {
    const lifecycle = createLifecycle();
    let wasAborted: boolean | undefined;
    lifecycle.onClose('server', () => void (wasAborted = lifecycle.signal.aborted));
    expect(lifecycle.signal.aborted).toBe(false);
    await lifecycle.close(new Error('Ctrl-C'));
    expect(wasAborted).toBe(true);
    expect(lifecycle.signal.reason).toMatchObject({ message: 'Ctrl-C' });
  });

  test('runs each close callback once, even if close() is called repeatedly', async () => {
    const lifecycle = createLifecycle();
    let closed = 0;
    lifecycle.onClose('server', () => void (closed += 1));
    await Promise.all([lifecycle.close(), lifecycle.close()]);
    await lifecycle.close();
    expect(closed).toBe(1);
  });

  test('runs all close callbacks even if some fail, and reports each failure', async () => {
    const lifecycle = createLifecycle();
    let closed = 0;
    lifecycle.onClose('cache', () => void (closed += 1));
    lifecycle.onClose('swarm', () => Promise.reject(new Error('socket stuck')));
    lifecycle.onClose('server', () => {
      throw new Error('port stuck');
    });
    const failure: unknown = await lifecycle.close().catch((error: unknown) => error);
    expect(failure).toBeInstanceOf(AggregateError);
    expect(failure).toMatchObject({
      message: 'could not close server; could not close swarm',
      errors: [{ cause: { message: 'port stuck' } }, { cause: { message: 'socket stuck' } }],
    });
    expect(closed).toBe(1);
  });

  test('runs a callback registered during closing before close() resolves', async () => {
    const lifecycle = createLifecycle();
    const seen: string[] = [];
    lifecycle.onClose('cache', () => void seen.push('cache'));
    lifecycle.onClose('server', async () => {
      await Promise.resolve();
      lifecycle.onClose('late connection', () => void seen.push('late connection'));
    });
    await lifecycle.close();
    expect(seen).toEqual(['late connection', 'cache']);
  });

  test('runs close callbacks registered by an abort listener along with the others', async () => {
    const lifecycle = createLifecycle();
    const seen: string[] = [];
    lifecycle.onClose('cache', () => void seen.push('cache'));
    lifecycle.signal.addEventListener('abort', () => lifecycle.onClose('log', () => void seen.push('log')));
    await lifecycle.close();
    expect(seen).toEqual(['log', 'cache']);
  });

  test('closes only once if an abort listener also calls close()', async () => {
    const lifecycle = createLifecycle();
    let closed = 0;
    lifecycle.onClose('cache', () => void (closed += 1));
    let inner: Promise<void> | undefined;
    lifecycle.signal.addEventListener('abort', () => void (inner = lifecycle.close()));
    const outer = lifecycle.close();
    expect(inner).toBe(outer);
    await outer;
    expect(closed).toBe(1);
  });

  test('immediately runs a callback registered after closing, even if closing failed', async () => {
    const lifecycle = createLifecycle();
    lifecycle.onClose('server', () => Promise.reject(new Error('stuck')));
    await expect(lifecycle.close()).rejects.toThrow('could not close server');
    let isClosed = false;
    lifecycle.onClose('late', () => void (isClosed = true));
    expect(isClosed).toBe(true);
    await expect(lifecycle.close()).rejects.toThrow('could not close server');
  });

  test("reports a late callback's failure on the next close() instead of as an unhandled rejection", async () => {
    const lifecycle = createLifecycle();
    await lifecycle.close();
    lifecycle.onClose('late', () => Promise.reject(new Error('stuck')));
    await new Promise((resolve) => setImmediate(resolve)); // vitest fails the run on an unhandled rejection
    await expect(lifecycle.close()).rejects.toThrow('could not close late');
  });
});
