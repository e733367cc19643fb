import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import type { TestNetwork } from '@quarry/rig';
import { systemClock, type Abortable } from '@quarry/runtime';
import type { Storm } from '@quarry/scenario';
import { onSite, startLoadTestGlance, type DownloadMethod, type MethodRun } from '@quarry/storm';

interface PreparedRun {
  readonly attempt: MethodRun;
  readonly network: TestNetwork;
  /** Unshelves the first image on a host, and resolves to the number of incorrect bytes. */
  readonly unshelve: (host: number) => Promise<number>;
}

/** Prepares one download method of the load test, limits the links, and calls `check` in place of the storm. */
export function withPreparedRun(
  storm: Storm,
  method: DownloadMethod,
  { signal }: Abortable,
  check: (run: PreparedRun) => Promise<void>,
): Promise<void> {
  const line = { note() {}, draw() {}, end() {} };
  return onSite(storm, { clock: systemClock, line, signal }, async (site) => {
    const { network, images } = site;
    const own = { ...site, directory: join(site.directory, 'c') };
    await mkdir(own.directory);
    const attempt = await method.prepare({ ...own, glance: await startLoadTestGlance(own) });
    await network.shape({ signal });
    let files = 0;
    const unshelve = async (host: number): Promise<number> => {
      const file = join(site.directory, `out-${(files += 1)}`);
      await attempt.unshelve({ host, image: 0, atMs: 0 }, file, { signal });
      return await images.countWrongBytes(0, file, { signal });
    };
    await check({ attempt, network, unshelve });
  });
}
