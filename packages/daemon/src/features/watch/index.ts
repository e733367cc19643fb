/**
 * `quarry watch`: the seeder polls the image store, reads new images and drops deleted ones. See
 * docs/reference/caches.md.
 */
import type { Finding } from '@quarry/summaries';
import { counted, formatBytes, formatDuration } from '@quarry/runtime';
import type { PollSummary, WatchSummary } from '@quarry/seeder';
import type { Watcher } from '@quarry/seeder/watch';
import { Argument } from 'commander';
import { CliError } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import { HIDDEN_TOPIC } from '../../common/warnings.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { confirmDeletions, listNow, metrics, showWatch } from './api.ts';

const STAGES = ['queued', 'seeded', 'skipped'] as const;
const MAX_IMAGES = 10_000;
/** Number of failed attempts to read an image after which the seeder reports a problem. */
const FAILING_ATTEMPTS = 2;

const HIDDEN_WARNING_MS = 3_600_000;

const SKIPS = [
  {
    problem: 'no-capacity',
    cause: "this seeder's cache does not have enough space",
    advice: 'Raise cache.maxBytes, or free disk space. Run "quarry watch --stage skipped" to list the images.',
  },
  {
    problem: 'no-hash',
    cause: 'Glance has no hash that Quarry can verify',
    advice:
      'Upload the images again, or exclude them in watch.policyFile. Run "quarry watch --stage skipped" to list them.',
  },
] as const;

const describeHidden = (image: string): string =>
  `image ${image} is not visible to this seeder's Glance account, so every host reads it directly from Glance. Give the account a role that can read all images (docs/reference/openstack.md)`;

/** The `[watch]` section is part of the core settings, because `quarry seed` also reads it. */
export const watch: Feature<{}, typeof metrics> = {
  name: 'watch',
  metrics,
  addCommands,
  async open(node) {
    const { base, disk, operator, cluster, images } = node;
    const { config } = base;
    const { origin, signing } = images;
    let opened: Watcher | undefined;
    const isListing = config.watch.everyMs > 0;
    // Even with polling disabled, a seeder reads the Glance images that hosts request.
    if (signing && origin && (isListing || images.glance)) {
      const { openWatcher } = await import('./open-watcher.ts');
      const isPaused = (): boolean => operator.summary().isPaused;
      const onHidden = (ref: string): void =>
        base.warnings.set(HIDDEN_TOPIC, describeHidden(ref), { forMs: HIDDEN_WARNING_MS });
      const watcher = await openWatcher(
        {
          ...cluster.fileDeps,
          self: disk.self,
          signer: disk.signer,
          network: cluster.network,
          metrics: node.metrics,
          origin,
          signing,
          glance: images.glance,
          images: images.imageLifecycle,
          rawImageBuilder: images.rawImageBuilder,
          labels: images.labels,
          skipped: images.skipped,
          purges: images.purges,
          pinLimits: images.pinLimits,
          hasPeers: images.hasPeers,
          freeBytes: () => images.cacheBudget.freeBytes(),
          isOnHosts: images.shelved.isOnHosts,
          originLimit: () => cluster.swarm.originLimit(),
          isPaused,
          onHidden,
        },
        config,
      );
      opened = watcher;
      const { answer } = watcher;
      if (answer)
        cluster.swarm.handle({
          async onSignRequest(request, from) {
            const answered = await answer(request, from);
            const isSignedOffer = request.kind === 'offer' && answered.state === 'signed';
            // Pin the image only on a host that proves it has the content, because the pin includes the image record,
            // which contains the image's secret.
            if (isSignedOffer && (await from.hasSignedContent()))
              await images.shelved.pinOffered(from.peer, request.key, from);
            return answered;
          },
          onUpload: watcher.noteUpload,
        });
      node.addCheck('watch', async () => watchFindings({ ...watcher.summary(), images: watcher.table.images() }));
      let isClosing = false;
      const onChecked = (): void => {
        if (!isListing || isClosing) return; // `quarry seed` is still reading its images
        images.cacheBudget.start();
      };
      node.onStart(() => void watcher.start().then(onChecked));
      images.shelved.start(watcher);
      node.onClose(() => {
        isClosing = true;
        return watcher.close();
      });
    }
    const watching = (): Watcher => {
      if (opened) return opened;
      throw new ControlError(
        'CONTROL_BAD_REQUEST',
        'this daemon does not poll its origin for new images. Set watch.everyMs on a seeder',
      );
    };

    node.serve(showWatch, ({ args }) => {
      const stage = STAGES.find((name) => name === args.stage);
      if (args.stage !== undefined && !stage)
        throw new ControlError('CONTROL_BAD_REQUEST', `"stage" must be one of ${STAGES.join(', ')}`);
      const limit = Number(args.limit ?? 0);
      if (!Number.isSafeInteger(limit) || limit < 0)
        throw new ControlError('CONTROL_BAD_REQUEST', '"limit" must be a non-negative integer');
      return watching().summary({ stage, limit: Math.min(limit, MAX_IMAGES) });
    });
    node.serve(listNow, async () => {
      await watching().pollNow({ retriesFailed: true });
      return watching().summary();
    });
    node.serve(confirmDeletions, async () => {
      await watching().pollNow({ areDeletionsConfirmed: true });
      return watching().summary();
    });
  },
};

/** Reports problems that keep a seeder from staying in sync with its origin, which make it unhealthy. */
export function watchFindings({
  suspended,
  lastPass,
  images,
}: Pick<WatchSummary, 'suspended' | 'lastPass' | 'images'>): Finding[] {
  const problems: (readonly [message: string, advice: string])[] = [];
  if (lastPass?.error !== undefined)
    problems.push([
      `cannot list the origin's images, so this seeder does not detect new or deleted images: ${lastPass.error}`,
      'Check the origin and this seeder\'s credentials, then run "quarry watch now".',
    ]);
  const failing = images.filter(({ stage, attempts }) => stage !== 'skipped' && attempts >= FAILING_ATTEMPTS);
  if (failing[0])
    problems.push([
      `this seeder has repeatedly failed to read ${counted(failing.length, 'image')}, for example ${failing[0].ref}: ${failing[0].reason}`,
      'Run "quarry watch --stage queued" to list them. After fixing the cause, run "quarry watch now".',
    ]);
  const abandoned = images.filter(({ problem }) => problem === 'read-failed');
  if (abandoned[0])
    problems.push([
      `this seeder has stopped reading ${counted(abandoned.length, 'image')}, for example ${abandoned[0].ref}: ${abandoned[0].reason}`,
      'If a proxy in front of Glance limits the duration of requests, raise its timeout or this seeder\'s read rate (watch.bytesPerSecond, "quarry limits"). After fixing the cause, run "quarry watch now".',
    ]);
  for (const { problem, cause, advice } of SKIPS) {
    const skipped = images.filter((image) => image.problem === problem);
    if (skipped[0])
      problems.push([
        `every host reads ${counted(skipped.length, 'image')} directly from the Glance store, for example ${skipped[0].ref}: ${cause}`,
        advice,
      ]);
  }
  if (suspended)
    problems.push([
      `deletions are suspended: ${suspended.images} of ${suspended.ofKnown} images are missing from the origin, and this seeder is retaining them`,
      'If the images were really deleted, run "quarry watch confirm". Otherwise, check which images this seeder\'s account can see.',
    ]);
  return problems.map(([message, advice]) => ({ check: 'watch', level: 'warning', message, advice }));
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('watch')
    .addArgument(
      new Argument(
        '[action]',
        '"now" polls Glance immediately; "confirm" also drops all images that no longer exist in Glance',
      )
        .choices(['status', 'now', 'confirm'])
        .default('status'),
    )
    .description('Show which images this seeder reads and which it skips')
    .option('--stage <stage>', 'Also list the images in this stage: "queued", "seeded" or "skipped"')
    .option('--limit <number>', 'Maximum number of images to list', '50')
    .addHelpText('after', examples('quarry watch', 'quarry watch --stage skipped --limit 500', 'quarry watch now'));
  cli.run(command, async ({ send, terminal }, { stage, limit }: { stage?: string; limit: string }, [action]) => {
    if (!/^\d{1,5}$/.test(limit)) throw new CliError('CLI_BAD_ARGUMENT', '--limit must be a non-negative integer');
    const relist = { now: listNow, confirm: confirmDeletions }[action ?? ''];
    const summary = await (relist ? send(relist) : send(showWatch, { stage, limit: Number(limit) }));
    terminal.result(summary, watchText);
    if (summary.lastPass?.error !== undefined)
      throw new CliError('CLI_INCOMPLETE', `cannot list the origin's images: ${summary.lastPass.error}`);
  });
}

function watchText(summary: WatchSummary): string {
  const { counts, lastPass, nextPassMs, suspended, reads, skipped, images } = summary;
  const activity = summary.mayRead ? 'reading' : 'waiting for watch.hours';
  const state = summary.isPaused ? 'paused' : activity;
  return [
    `watching  ${summary.store}, ${state}`,
    `images    ${counts.seeded} seeded (${formatBytes(summary.seededBytes)}), ${counts.queued} queued (${formatBytes(summary.queuedBytes)}), ${counts.skipped} skipped`,
    `read      ${formatBytes(summary.readBytes)} since startup`,
    `last poll ${lastPass ? pollText(lastPass) : 'none yet'}${nextPassMs === undefined ? '' : `; next in ${formatDuration(nextPassMs)}`}`,
    ...(suspended
      ? [
          `SUSPENDED ${suspended.images} of ${suspended.ofKnown} images are missing from Glance, but this seeder is retaining them: ${suspended.reason}. To delete them, run "quarry watch confirm"`,
        ]
      : []),
    ...reads.map(
      (read) =>
        `reading   ${read.name}: ${formatBytes(read.doneBytes)} of ${formatBytes(read.totalBytes)}, ${formatDuration(read.tookMs)} elapsed`,
    ),
    ...skipped.map(({ reason, images: count }) => `skipped   ${count}: ${reason}`),
    ...(images.length === 0
      ? []
      : [
          '',
          textTable(
            ['image', 'name', 'size', 'stage', 'reason'],
            images.map((image) => [image.ref, image.name, formatBytes(image.imageBytes), image.stage, image.reason]),
          ),
        ]),
  ].join('\n');
}

function pollText({ isWhole, atMs, tookMs, listed, added, changed, dropped, error }: PollSummary): string {
  const when = `${new Date(atMs).toISOString()}, ${isWhole ? 'full' : 'incremental'}`;
  if (error !== undefined) return `${when}: failed, so nothing was changed: ${error}`;
  return `${when}: ${listed} listed in ${formatDuration(tookMs)}, ${added} new, ${changed} changed, ${dropped} dropped`;
}
