// Times the ways in which an image enters and leaves one host, interleaved with standard tools as baselines.
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { findCommand } from '@quarry/rig';
import { isGlanceInstalled } from '@quarry/rig/openstack';
import { createLifecycle } from '@quarry/runtime';
import { interleaved, ratiosOf, reportOf, resultsOf } from '../bench.ts';
import type { Bench, Candidate, NotRun, Report, Result } from '../bench.ts';
import { jobs, verifyDownloads, type Job } from './jobs.ts';
import { startSite, type Site } from './servers.ts';

export const gateway: Bench = {
  about: 'downloads, uploads, fetch and prefetch on one host, compared with curl, nginx and cp',
  parts: Object.keys(jobs),
  async run(options) {
    const why = whyNot();
    if (why) return reportOf({ results: [], ratios: {}, notRun: [why] });
    const root = join(options.directory, 'gateway');
    await mkdir(root, { recursive: true });
    const lifecycle = createLifecycle();
    try {
      return await measure(await startSite(options, root, lifecycle));
    } finally {
      await lifecycle.close();
      await rm(root, { recursive: true, force: true });
    }
  },
};

function whyNot(): NotRun | undefined {
  const missing = ['nginx', 'curl', 'openssl', 'b3sum'].filter((name) => !findCommand(name));
  if (!isGlanceInstalled()) missing.push('glance-api', 'uwsgi-plugin-python3');
  if (missing.length === 0) return undefined;
  const why = `not installed: ${missing.join(' and ')}; run benchmarks/install-peers.sh and deploy/install-test-packages.sh`;
  return { name: 'gateway', why };
}

async function measure(site: Site): Promise<Report> {
  const { only, sizeBytes } = site.options;
  const chosen = Object.entries<Job>(jobs).flatMap(([part, job]) =>
    only.length === 0 || only.includes(part) ? [job] : [],
  );
  // Jobs can share a baseline, which then runs only once.
  const runners = new Map(chosen.flatMap((job) => [[job.ours, job.runOurs] as const, [job.theirs, job.runTheirs]]));
  const candidates = Array.from(runners, ([name, run]): Candidate => ({ name, run: () => run(site) }));
  await verifyDownloads(site);
  const results = resultsOf(await interleaved(candidates, site.options), sizeBytes);
  const find = (name: string): Result | undefined => results.find((result) => result.name === name);
  const ratios = ratiosOf(chosen.map(({ ours, theirs }) => [`${ours} vs. ${theirs}`, find(ours), find(theirs)]));
  return reportOf({ results, ratios, notRun: [] });
}
