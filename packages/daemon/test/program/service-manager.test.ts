import { createVirtualClock } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createServiceManager } from '../../src/common/systemd.ts';

const quiet: Logger = { debug() {}, info() {}, warn() {}, error() {}, child: () => quiet };

describe('messages to systemd', () => {
  const start = (
    environment: Readonly<Record<string, string>>,
    isAlive: () => Promise<unknown> = async () => undefined,
  ) => {
    const clock = createVirtualClock();
    const said: string[] = [];
    const sendState = async (words: readonly string[]): Promise<void> => void said.push(words.join(' '));
    return { clock, said, service: createServiceManager({ clock, logger: quiet, environment, isAlive, sendState }) };
  };
  const watched = { NOTIFY_SOCKET: '/run/systemd/notify', WATCHDOG_USEC: '60000000' };

  test('are not sent without systemd', async () => {
    const { clock, said, service } = start({ WATCHDOG_USEC: '60000000' });
    await service.ready('ready');
    await clock.advance(120_000);
    await service.stopping();
    expect(said).toEqual([]);
  });

  test('report the start and the stop, and ping twice in each watchdog interval', async () => {
    const { clock, said, service } = start(watched);
    await service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    await service.stopping();
    await clock.advance(60_000);
    expect(said).toEqual(['--ready --status=ready', 'WATCHDOG=1', 'WATCHDOG=1', 'STOPPING=1 STATUS=stopping']);
  });

  test('ask for the time of the drain, which the installed unit may not allow', async () => {
    const { said, service } = start(watched);
    await service.stopping(480_000);
    expect(said).toEqual(['STOPPING=1 STATUS=stopping EXTEND_TIMEOUT_USEC=540000000']);
  });

  test('do not ping while the daemon is stuck', async () => {
    let isStuck = true;
    const { clock, said, service } = start(watched, () => (isStuck ? new Promise(() => {}) : Promise.resolve()));
    await service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    expect(said).toEqual(['--ready --status=ready']);
    isStuck = false;
    await clock.advance(30_000);
    expect(said.at(-1)).toBe('WATCHDOG=1');
  });

  test('can fail without harm', async () => {
    const clock = createVirtualClock();
    const sendState = async (): Promise<void> => {
      throw new Error('there is no systemd-notify');
    };
    const service = createServiceManager({
      clock,
      logger: quiet,
      environment: watched,
      isAlive: async () => undefined,
      sendState,
    });
    await service.ready('ready');
    await clock.advance(30_000);
    await service.stopping();
  });
});
