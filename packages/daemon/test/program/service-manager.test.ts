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
    const sendState = (_: string, message: string): void => void sent.push(message.replaceAll('\n', ' '));
    return { clock, sent, service: createServiceManager({ clock, logger: quiet, environment, isAlive, sendState }) };
  };
  const watched = { NOTIFY_SOCKET: '/run/systemd/notify', WATCHDOG_USEC: '60000000' };

  test('sends no notifications when not running under systemd', async () => {
    const { clock, sent, service } = start({ WATCHDOG_USEC: '60000000' });
    service.ready('ready');
    await clock.advance(120_000);
    service.stopping();
    expect(sent).toEqual([]);
  });

  test('reports startup and shutdown, and pings the watchdog twice per interval', async () => {
    const { clock, sent, service } = start(watched);
    service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    service.stopping();
    await clock.advance(60_000);
    expect(sent).toEqual(['READY=1 STATUS=ready', 'WATCHDOG=1', 'WATCHDOG=1', 'STOPPING=1 STATUS=stopping']);
  });

  test("extends the stop timeout to cover a drain, because the installed unit's timeout may be too short", () => {
    const { sent, service } = start(watched);
    service.stopping(480_000);
    expect(sent).toEqual(['STOPPING=1 STATUS=stopping EXTEND_TIMEOUT_USEC=540000000']);
  });

  test('does not ping the watchdog while the daemon is unresponsive', async () => {
    let isStuck = true;
    const { clock, sent, service } = start(watched, () => (isStuck ? new Promise(() => {}) : Promise.resolve()));
    service.ready('ready');
    await clock.advance(30_000);
    await clock.advance(30_000);
    expect(sent).toEqual(['READY=1 STATUS=ready']);
    isStuck = false;
    await clock.advance(30_000);
    expect(sent.at(-1)).toBe('WATCHDOG=1');
  });

  test('tolerates a failure to notify systemd', async () => {
    const clock = createVirtualClock();
    const warnings: string[] = [];
    const service = createServiceManager({
      clock,
      logger: { ...quiet, warn: (message) => void warnings.push(message) },
      environment: { ...watched, NOTIFY_SOCKET: '/dev/null/missing' },
      isAlive: async () => undefined,
    });
    service.ready('ready');
    await clock.advance(30_000);
    service.stopping();
    expect(warnings).toEqual(Array(3).fill("cannot report the daemon's state to systemd"));
  });
});
