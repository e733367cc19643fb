import { execFile } from 'node:child_process';
import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

const PROMTOOL = '/usr/bin/promtool';
const directory = new URL('../../deploy/prometheus/', import.meta.url).pathname;
const promtool = async (...words: string[]): Promise<{ readonly code: number; readonly text: string }> =>
  await promisify(execFile)(PROMTOOL, words).then(
    ({ stdout, stderr }) => ({ code: 0, text: stdout + stderr }),
    (error: { code: number; stdout: string; stderr: string }) => ({
      code: error.code,
      text: error.stdout + error.stderr,
    }),
  );

describeWith(['prometheus'], 'alerts, as Prometheus reads them', () => {
  let copy: string;
  beforeEach(async () => {
    copy = await mkdtemp(join(tmpdir(), 'quarry-alerts-'));
    await cp(directory, copy, { recursive: true });
  });
  afterEach(() => rm(copy, { recursive: true }));

  test('are valid rules, and the example of a scrape is a valid configuration', async () => {
    expect(await promtool('check', 'rules', join(copy, 'alerts.yml'))).toMatchObject({ code: 0 });
    const scrape = await readFile(join(copy, 'scrape.yml'), 'utf8');
    const local = scrape.replace('/etc/prometheus/quarry-alerts.yml', join(copy, 'alerts.yml'));
    await writeFile(join(copy, 'prometheus.yml'), local);
    expect(await promtool('check', 'config', join(copy, 'prometheus.yml'))).toMatchObject({ code: 0 });
  });

  test('each fires when it should, and none while a busy cluster is well', async () => {
    expect(await promtool('test', 'rules', join(copy, 'alerts.test.yml'))).toMatchObject({ code: 0 });
  });
});
