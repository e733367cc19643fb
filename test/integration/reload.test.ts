// Tests which settings a running daemon reloads from its configuration file, and how it reports readiness.
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  daemonScript,
  findFreePort,
  nodeCommand,
  startDaemon,
  type Cluster,
  type RunningDaemon,
} from '@quarry/rig';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { changeLimits, drain } from '../../packages/daemon/src/control/control-api.ts';

describe('configuration reload and health check', () => {
  let cluster: Cluster;
  let daemon: RunningDaemon;
  let metricsListen: string;
  const at = (name: string): string => join(cluster.root, name);
  const configure = (zone: string, more = ''): Promise<void> =>
    writeFile(
      at('quarry.toml'),
      `[node]\ndataDirectory = "${at('data')}"\nzone = "${zone}"\n[network]\nlisten = ["/ip4/127.0.0.1/tcp/0"]\nclusterKeyFile = "${cluster.keyFile}"\n${more}`,
    );
  beforeAll(async () => {
    cluster = await createCluster();
    await configure('a');
    metricsListen = `127.0.0.1:${await findFreePort()}`;
    const flags = ['--config', at('quarry.toml'), '--metrics-listen', metricsListen, '--json'];
    const command = nodeCommand(daemonScript, 'node', ...flags);
    daemon = await startDaemon('node', command, { logFile: at('log') });
  });
  afterAll(async () => {
    await daemon.stop();
    await cluster.stop();
  });

  test('applies limit and pin settings on SIGHUP, and logs the settings that require a restart', async () => {
    await configure('b', '[limits]\nuploadBytesPerSecond = "80Mbit/s"\n[pins]\nmaxBytes = "1GiB"\nrecentMs = "1d"\n');
    process.kill(daemon.pid, 'SIGHUP');
    const log = (): Promise<string> => readFile(at('log'), 'utf8');
    await expect.poll(log, { timeout: 60_000 }).toContain('require a restart');
    expect(await log()).toMatch(/"settings":\["node.zone","pins.recentMs"\]/);
    expect(await daemon.client.call(changeLimits, {})).toMatchObject({ uploadBytesPerSecond: 10e6 });
    expect(await log()).toMatch(/"applied":\[[^\]]*"pins.maxBytes"/);
  });

  test('keeps the current settings if the new configuration is invalid', async () => {
    await configure('b', '[limits]\nuploadBytesPerSecond = "much"\n');
    process.kill(daemon.pid, 'SIGHUP');
    await expect
      .poll(() => readFile(at('log'), 'utf8'), { timeout: 60_000 })
      .toContain('limits.uploadBytesPerSecond is');
    // This limit is valid, but a restart would reject the file.
    await configure('b', '[limits]\nuploadBytesPerSecond = "1MB/s"\n[watch]\nhours = ["at night"]\n');
    process.kill(daemon.pid, 'SIGHUP');
    await expect.poll(() => readFile(at('log'), 'utf8'), { timeout: 60_000 }).toContain('watch.hours contains');
    expect(await daemon.client.call(changeLimits, {})).toMatchObject({ uploadBytesPerSecond: 10e6 });
  });

  test('responds to /healthz with 200 until the host is drained', async () => {
    const health = async () => {
      const response = await fetch(`http://${metricsListen}/healthz`);
      return [response.status, await response.text()];
    };
    expect(await health()).toEqual([200, 'ready\n']);
    await daemon.client.call(drain, {});
    expect(await health()).toEqual([503, 'this host is being drained\n']);
  });
});
