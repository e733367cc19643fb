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

describeWith(['prometheus'], 'Prometheus alert rules', () => {
  let copy: string;
  beforeEach(async () => {
    copy = await mkdtemp(join(tmpdir(), 'quarry-alerts-'));
    await cp(directory, copy, { recursive: true });
  });
  afterEach(() => rm(copy, { recursive: true }));

  test('promtool accepts the alert rules and the example scrape configuration', async () => {
    expect(await promtool('check', 'rules', join(copy, 'alerts.yml'))).toMatchObject({ code: 0 });
    const scrape = await readFile(join(copy, 'scrape.yml'), 'utf8');
    const local = scrape.replace('/etc/prometheus/quarry-alerts.yml', join(copy, 'alerts.yml'));
    await writeFile(join(copy, 'prometheus.yml'), local);
    expect(await promtool('check', 'config', join(copy, 'prometheus.yml'))).toMatchObject({ code: 0 });
  });

  test('fires each alert when it should, and none in a busy but healthy cluster', async () => {
    expect(await promtool('test', 'rules', join(copy, 'alerts.test.yml'))).toMatchObject({ code: 0 });
  });
});
