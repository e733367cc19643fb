/** The problems that a running daemon knows of without running a check. */
import type { Finding } from '@quarry/summaries';
import { isSuccess } from '@quarry/content';
import type { HistoryEntry } from '@quarry/download/history';
import { leavingLine } from '../../../cli/leaving-line.ts';
import {
  CACHE_TOPIC,
  DATA_TOPIC,
  HIDDEN_TOPIC,
  ISOLATED_TOPIC,
  PASSTHROUGH_TOPIC,
  QEMU_IMG_TOPIC,
  UNSIGNED_TOPIC,
  type Warning,
} from '../../../common/warnings.ts';
import { listWarnings } from '../../../node/list-warnings.ts';
import type { OperatorState } from '../../../operator/operator-state.ts';
import { findingsOf } from '../host.ts';
import { ACCOUNT_ADVICE } from './account.ts';

type DaemonParts = Parameters<typeof listWarnings>[0] & { readonly operator: OperatorState };

export function stateFindings(core: DaemonParts): Finding[] {
  const { base, operator, cluster, images } = core;
  const { isPaused, isDraining } = operator.summary();
  const { leaving } = cluster.swarm.stats();
  const skipped = images.skipped.all();
  const findings = [
    ...warningFindings(listWarnings(core)),
    ...downloadFindings(cluster.downloads.history(), base.clock.wallMs()),
  ];
  const add = (check: string, message: string, advice: string): void =>
    void findings.push(findingsOf(check).warning(message, advice));
  if (isPaused)
    add(
      'paused',
      'this host is paused, so it does not read from Glance',
      'To resume, run "quarry resume" on the host, or "quarry resume --cluster" on a seeder.',
    );
  if (isDraining)
    add(
      'draining',
      'this host is draining and does not accept new images',
      'To cancel the drain, run "quarry undrain" on the host.',
    );
  if (leaving)
    add(
      'leaving',
      `this seeder will stop as soon as other hosts have its chunks: ${leavingLine(leaving.unsafeSegments, leaving.needers.length)}`,
      'No action needed. The seeder will stop automatically.',
    );
  const [first] = skipped;
  if (first) {
    const what =
      skipped.length === 1
        ? '1 file or image cannot be used:'
        : `${skipped.length} files or images cannot be used, for example`;
    add('skipped', `${what} ${first.name}: ${first.reason}`, '');
  }
  return findings;
}

/** The warnings whose message does not include the fix. */
const ADVICE: ReadonlyMap<string, { readonly check: string; readonly advice: string }> = new Map([
  [
    QEMU_IMG_TOPIC,
    {
      check: 'raw-images',
      advice: 'The seeder checks again every minute. If no host needs raw images, set seeder.rawImages = false.',
    },
  ],
  [
    UNSIGNED_TOPIC,
    {
      check: 'signatures',
      advice:
        'Hosts share only images that a seeder has signed. Check that a seeder is running, that its origin is Glance, and that "quarry watch --stage skipped" on the seeder does not list the image.',
    },
  ],
  [
    'upload',
    {
      check: 'upload',
      advice:
        'Check Glance, its load balancer and its store, then shelve the instance again. The next successful upload clears this warning.',
    },
  ],
  [HIDDEN_TOPIC, { check: 'hidden-images', advice: ACCOUNT_ADVICE }],
  [PASSTHROUGH_TOPIC, { check: 'passthrough', advice: 'See "When Quarry is down" in docs/reference/openstack.md.' }],
  [
    CACHE_TOPIC,
    {
      check: 'cache',
      advice: 'Fix the disk that holds node.dataDirectory. Quarry resumes using the disk as soon as it works.',
    },
  ],
]);

export function warningFindings(warnings: readonly Warning[]): Finding[] {
  return warnings.flatMap(({ topic, message }) => {
    if (topic === DATA_TOPIC || topic === ISOLATED_TOPIC) return []; // `checkMembers` reports these
    // The topic of a warning about a damaged file is its path.
    const { check, advice } = ADVICE.get(topic) ?? { check: topic.includes('/') ? 'damaged-file' : topic, advice: '' };
    return findingsOf(check).warning(message, advice);
  });
}

const FAILURE_MS = 3_600_000;
const FOR_NOVA = ['gateway', 'base', 'lazy', 'unshelve'];

/** Warns for an hour after a download for Nova has failed, unless a later one succeeds. `history` is oldest first. */
export function downloadFindings(
  history: readonly Pick<HistoryEntry, 'via' | 'result' | 'image' | 'error' | 'message' | 'beganAtMs' | 'durationMs'>[],
  wallMs: number,
): Finding[] {
  const last = history.findLast(({ via, result }) => FOR_NOVA.includes(via) && result !== 'cancelled');
  if (!last || isSuccess(last) || wallMs - last.beganAtMs - last.durationMs > FAILURE_MS) return [];
  return [
    findingsOf('download').warning(
      `Nova's latest download, of image ${last.image}, failed: ${last.message ?? last.error}`,
      'Run "quarry explain" on the host for details. The next successful download clears this warning.',
    ),
  ];
}
