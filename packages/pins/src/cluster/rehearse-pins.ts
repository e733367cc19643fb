/** A rehearsal is a set of pins that run out unless the seeder renews them. The seeder saves nothing. */
import type { ImageRecord, PeerId } from '@quarry/content';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { nameOfPin } from '../pin.ts';
import type { PinAnswer } from '../pin.ts';
import { createTask, followPins, removePins } from './follow-pins.ts';
import type { FollowDeps, PinTask } from './follow-pins.ts';

export interface RehearsedDownload {
  readonly host: PeerId;
  readonly record: ImageRecord;
  /** Time after the start at which the download begins. */
  readonly afterMs: number;
}

export interface RehearsalOptions extends Abortable {
  /** Time after the start at which the rehearsal ends, complete or not. */
  readonly deadlineMs: number;
  readonly onProgress: (tasks: readonly PinTask[]) => void;
}

export interface RehearsalResult {
  /** One for each download, in the same order. */
  readonly tasks: readonly PinTask[];
  /** Uncompressed bytes that each host has received meanwhile. They include real downloads. */
  readonly received: ReadonlyMap<PeerId, Omit<PinAnswer, 'pins'>>;
  /** The hosts that have not confirmed the removal of the data. Their pins run out by themselves. */
  readonly unconfirmed: readonly PeerId[];
}

/** A host ends a rehearsal if the seeder does not renew it for this time. */
const LIFE_MS = 30_000;

/** Resolves when the hosts have removed the data again, also after the deadline or if the signal aborts. */
export async function rehearsePins(
  deps: FollowDeps,
  downloads: readonly RehearsedDownload[],
  { deadlineMs, onProgress, signal }: RehearsalOptions,
): Promise<RehearsalResult> {
  const tasks = downloads.map(({ host, record, afterMs }) =>
    createTask(host, { owner: 'rehearsal', record, lifeMs: LIFE_MS }, afterMs),
  );
  const firstAnswers = new Map<PeerId, PinAnswer>();
  const received = new Map<PeerId, Omit<PinAnswer, 'pins'>>();
  const count = (host: PeerId, answer: PinAnswer): void => {
    const first = firstAnswers.get(host) ?? answer;
    firstAnswers.set(host, first);
    const peerBytes = Math.max(0, answer.peerBytes - first.peerBytes);
    const seederBytes = Math.max(0, answer.seederBytes - first.seederBytes);
    received.set(host, { peerBytes, seederBytes });
  };
  const onAnswer = (host: PeerId, answer: PinAnswer): void => {
    count(host, answer);
    onProgress(tasks);
  };
  await within(deps.clock, deadlineMs, signal, (options) =>
    followPins(deps, tasks, { ...options, until: 'renewed', onAnswer }),
  ).catch((error: unknown) => deps.logger.info('a rehearsal ends before its downloads', { error }));

  // Each answer has the counts from before its request, so the last bytes arrive with the removal.
  const requestPins: FollowDeps['requestPins'] = async (host, request, options) => {
    const answer = await deps.requestPins(host, request, options);
    count(host, answer);
    return answer;
  };
  const unconfirmed: PeerId[] = [];
  const removing = Array.from(
    Map.groupBy(tasks, ({ host }) => host),
    async ([host, own]) => {
      const names = own.map(({ pin }) => nameOfPin(pin));
      if (!(await removePins({ ...deps, requestPins }, host, names))) unconfirmed.push(host);
    },
  );
  await Promise.all(removing);
  return { tasks, received, unconfirmed };
}
