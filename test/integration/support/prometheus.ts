// A real Prometheus with the shipped alert rules, whose minutes pass as seconds.
import { once } from 'node:events';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { findFreePort, startProcess } from '@quarry/rig';
import { onTestFinished } from 'vitest';

export interface Alert {
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
}

/** A range must span several scrapes. Longer ranges are shortened further, so that alerts about past events end soon. */
const RANGE_SECONDS = { min: 5, max: 15 };

function accelerate(rules: string): string {
  const secondsOf = (count: string, unit: string): number => Number(count) * ({ h: 60, d: 1440 }[unit] ?? 1);
  const rangeOf = (seconds: number): number => Math.min(RANGE_SECONDS.max, Math.max(RANGE_SECONDS.min, seconds));
  return rules
    .replaceAll(/for: (\d+)([mh])/g, (_, count, unit) => `for: ${secondsOf(count, unit)}s`)
    .replaceAll(/\[(\d+)([mhd])\]/g, (_, count, unit) => `[${rangeOf(secondsOf(count, unit))}s]`);
}

/** `targets` maps each host's name to its metrics address. Prometheus is stopped when the test finishes. */
export async function startPrometheus(directory: string, targets: ReadonlyMap<string, string>) {
  const sent: Alert[] = [];
  const alertmanager = createServer((request, response) => {
    void json(request).then(
      (alerts) => response.end(void sent.push(...(alerts as Alert[]))),
      () => response.destroy(), // Prometheus is stopping
    );
  });
  await once(alertmanager.listen(0, '127.0.0.1'), 'listening');
  const receiver = `127.0.0.1:${(alertmanager.address() as AddressInfo).port}`;
  const rules = await readFile(new URL('../../../deploy/prometheus/alerts.yml', import.meta.url), 'utf8');
  const hosts = [...targets].map(([instance, address]) => ({ targets: [address], labels: { instance } }));
  const config = {
    global: { scrape_interval: '2s', evaluation_interval: '1s' },
    rule_files: ['alerts.yml'],
    alerting: { alertmanagers: [{ static_configs: [{ targets: [receiver] }] }] },
    scrape_configs: [{ job_name: 'quarry', static_configs: hosts }],
  };
  await mkdir(directory);
  await writeFile(join(directory, 'alerts.yml'), accelerate(rules));
  await writeFile(join(directory, 'prometheus.yml'), JSON.stringify(config));
  const address = `127.0.0.1:${await findFreePort()}`;
  const server = startProcess('Prometheus', [
    '/usr/bin/prometheus',
    `--config.file=${join(directory, 'prometheus.yml')}`,
    `--storage.tsdb.path=${join(directory, 'data')}`,
    `--web.listen-address=${address}`,
  ]);
  onTestFinished(async () => {
    await server.stop();
    alertmanager.close().closeAllConnections();
  });
  const get = async <T>(path: string): Promise<T> => {
    const response = await fetch(`http://${address}/api/v1/${path}`, { headers: { connection: 'close' } });
    return ((await response.json()) as { data: T }).data;
  };
  return {
    /** Every alert that has fired so far. */
    sent: sent as readonly Alert[],
    /** The alerts that are pending or firing now. */
    active: async (): Promise<readonly Alert[]> => (await get<{ alerts: Alert[] }>('alerts')).alerts,
    /** The number of hosts that have been scraped. */
    countScraped: async (): Promise<number> => (await get<{ result: [] }>('query?query=quarry_info')).result.length,
  };
}
