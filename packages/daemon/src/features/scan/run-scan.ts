import { scanImages } from '@quarry/dedup';
import type { ScanReport } from '@quarry/dedup';
import { createCompute } from '@quarry/image';
import { createLifecycle, systemRandom } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createSkippedItems } from '../../images/skipped-items.ts';
import { openDirectory, openImageFinder } from '../../node/image-sources.ts';
import { planScan, type Selection } from './plan-scan.ts';
import { createRawConverter } from './raw-converter.ts';

/** Time allowed for deleting temporary files and printing the report after Ctrl-C. */
const REPORT_MS = 10_000;

export async function runScan(
  session: Session,
  selection: Selection,
  limits: { readonly sample: number; readonly bytesPerSecond: number },
): Promise<ScanReport> {
  const { clock, terminal, signal } = session;
  const config = session.config();
  const lifecycle = createLifecycle();
  // By default, closing the terminal would kill the process and leave a copy of a tenant's disk in a temporary file.
  const stop = (): void => void process.kill(process.pid, 'SIGTERM');
  process.on('SIGHUP', stop);
  try {
    const skipped = createSkippedItems(({ name, reason }) => terminal.note(`skipped ${name}: ${reason}`));
    const find = openImageFinder(config, { lifecycle, signal, skipped });
    const plan = await planScan(find, config.origin.kind, selection);
    const compute = createCompute();
    lifecycle.onClose('compute threads', () => compute.close());
    session.extendShutdownTimeout(REPORT_MS);
    // /tmp is often a RAM disk, which is too small for a disk image.
    const temporaryRoot = process.env.TMPDIR || '/var/tmp';
    const converter = createRawConverter(clock);
    return await scanImages({ clock, random: systemRandom, compute, converter, openDirectory, temporaryRoot }, plan, {
      ...limits,
      signal,
      onProgress(progress) {
        // qemu-img reports no progress, so a progress bar would appear to be stuck.
        if (progress.step === 'converting') terminal.note(`converting ${progress.image} to raw`);
        else terminal.progress(progress);
      },
    });
  } finally {
    process.off('SIGHUP', stop);
    await lifecycle.close();
  }
}
