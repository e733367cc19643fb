import { createVirtualClock } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createServiceManager } from '../../src/common/systemd.ts';

const quiet: Logger = { debug() {}, info() {}, warn() {}, error() {}, child: () => quiet };

describe('systemd notifications', () => {
  const start = (
    environment: Readonly<Record<string, string>>,
    isAlive: () => Promise<unknown> = async () => undefined,
  ) => {
    const clock = createVirtualClock();
    const sent: string[] = [];
    const sendState = async (args: readonly string[]): Promise<void> => void sent.push(args.join(' '));
    return { clock, sent, service: createServiceManager({ clock, logger: quiet, environment, isAlive, sendState }) };
  };
  const watched = { NOTIFY_SOCKET: '/run/systemd/notify', WATCHDOG_USEC: '60000000' };

  test('sends no notifications when not running under systemd', async () => {
    const { clock, sent, service } = start({ WATCHDOG_USEC: '60000000' });
    await service.ready('ready');
    await clock.advance(120_000);
    await service.stopping();
    expect(sent).toEqual([]);
  });

  test('reports startup and shutdown, and pings the watchdog twice per interval', async () => {
    const { clock, sent, service } = start(watched);
    await service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    await service.stopping();
    await clock.advance(60_000);
    expect(sent).toEqual(['--ready --status=ready', 'WATCHDOG=1', 'WATCHDOG=1', 'STOPPING=1 STATUS=stopping']);
  });

  test("extends the stop timeout to cover a drain, because the installed unit's timeout may be too short", async () => {
    const { sent, service } = start(watched);
    await service.stopping(480_000);
    expect(sent).toEqual(['STOPPING=1 STATUS=stopping EXTEND_TIMEOUT_USEC=540000000']);
  });

  test('does not ping the watchdog while the daemon is unresponsive', async () => {
    let isStuck = true;
    const { clock, sent, service } = start(watched, () => (isStuck ? new Promise(() => {}) : Promise.resolve()));
    await service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    expect(sent).toEqual(['--ready --status=ready']);
    isStuck = false;
    await clock.advance(30_000);
    expect(sent.at(-1)).toBe('WATCHDOG=1');
  });

  test('tolerates a failure to notify systemd', async () => {
    const clock = createVirtualClock();
    const sendState = async (): Promise<void> => {
      throw new Error('systemd-notify not found');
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
