import { execFile } from 'node:child_process';
import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

const PROMTOOL = '/usr/bin/promtool';
const directory = new URL('../../deploy/prometheus/', import.meta.url).pathname;
const promtool = async (...args: string[]): Promise<{ readonly code: number; readonly text: string }> =>
  await promisify(execFile)(PROMTOOL, args).then(
    ({ stdout, stderr }) => ({ code: 0, text: stdout + stderr }),
    (error: { code: number; stdout: string; stderr: string }) => ({
      code: error.code,
      text: error.stdout + error.stderr,
    }),
  );

describeWith(['prometheus'], 'Prometheus alert rules', () => {
  let workDirectory: string;
  beforeEach(async () => {
    workDirectory = await mkdtemp(join(tmpdir(), 'quarry-alerts-'));
    await cp(directory, workDirectory, { recursive: true });
  });
  afterEach(() => rm(workDirectory, { recursive: true }));

  test('promtool accepts the alert rules and the example scrape configuration', async () => {
    expect(await promtool('check', 'rules', join(workDirectory, 'alerts.yml'))).toMatchObject({ code: 0 });
    const scrape = await readFile(join(workDirectory, 'scrape.yml'), 'utf8');
    const local = scrape.replace('/etc/prometheus/quarry-alerts.yml', join(workDirectory, 'alerts.yml'));
    await writeFile(join(workDirectory, 'prometheus.yml'), local);
    expect(await promtool('check', 'config', join(workDirectory, 'prometheus.yml'))).toMatchObject({ code: 0 });
  });

  test('fires each alert when it should, and none in a busy but healthy cluster', async () => {
    expect(await promtool('test', 'rules', join(workDirectory, 'alerts.test.yml'))).toMatchObject({ code: 0 });
  });
});
