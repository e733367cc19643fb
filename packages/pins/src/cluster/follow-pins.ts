/**
 * Requests pins on multiple hosts and polls their progress. Each host downloads independently, and continues if the
 * caller disconnects.
 */
import type { PeerId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { isSamePin, nameOfPin } from '../pin.ts';
import type { PinAnswer, PinName, PinStatus, WantedPin } from '../pin.ts';
import type { RequestPins } from '../pin-calls.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';

export interface FollowDeps {
  readonly requestPins: RequestPins;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Tracks one pin on one host. `followPins` updates it in place. */
export interface PinTask {
  readonly host: PeerId;
  readonly pin: WantedPin;
  /** `waiting` means that the host has not reported a status for the pin yet. */
  state: 'waiting' | 'filling' | 'complete' | 'failed' | 'refused' | 'unreachable';
  reason: string;
  wantedBytes: number;
  presentBytes: number;
}

export interface FollowOptions extends Abortable {
  /**
   * When `followPins` resolves: after every host has responded once (`requested`), or when no pin is still filling
   * (`ended`).
   */
  readonly until: 'requested' | 'ended';
  readonly onAnswer?: () => void;
}

const POLL_MS = 1000;
/** A host that has not responded for this long is marked unreachable. */
const TIMEOUT_MS = 30_000;
/** How long `removePins` polls a host for confirmation that the pins are removed. */
const REMOVAL_MS = 12_000;

export function createTask(host: PeerId, pin: WantedPin): PinTask {
  const wantedBytes = pin.record.imageBytes;
  return { host, pin, state: 'waiting', reason: '', wantedBytes, presentBytes: 0 };
}

export function isOpenTask(task: PinTask): boolean {
  return task.state === 'waiting' || task.state === 'filling';
}

/** Requests the pins and polls each host as specified by `until`. Rejects only with the signal's reason. */
export async function followPins(deps: FollowDeps, tasks: readonly PinTask[], options: FollowOptions): Promise<void> {
  const { requestPins, clock, logger } = deps;
  const { until, onAnswer, signal } = options;

  const request = async (host: PeerId, due: readonly PinTask[]): Promise<void> => {
    const answer = await requestPins(host, { add: due.map(({ pin }) => pin), waitMs: POLL_MS }, { signal });
    const statuses = new Map(answer.pins.map((status) => [`${status.manifest} ${status.image}`, status]));
    for (const task of due) {
      const status = statuses.get(`${task.pin.record.manifest} ${task.pin.record.ref}`);
      if (status) update(task, status);
    }
    onAnswer?.();
  };
  const followHost = async (host: PeerId, own: readonly PinTask[]): Promise<void> => {
    let answeredMs = clock.now();
    while (own.some(isOpenTask)) {
      const nextMs = clock.now() + POLL_MS;
      try {
        await request(host, own.filter(isOpenTask));
        answeredMs = clock.now();
        if (until === 'requested' || !own.some(isOpenTask)) return;
      } catch (error) {
        if (signal.aborted) return;
        logger.debug('a host did not respond to a pin request', { peer: host, code: errorCode(error) });
        if (clock.now() - answeredMs >= TIMEOUT_MS) return giveUp(own);
      }
      if (!(await sleepUnlessAborted(clock, Math.max(0, nextMs - clock.now()), { signal }))) return;
    }
  };
  const byHost = Map.groupBy(tasks, ({ host }) => host);
  await Promise.all(Array.from(byHost, ([host, own]) => followHost(host, own)));
  signal.throwIfAborted();
}

/** Removes pins from a host. Resolves to true if the host confirms that it has finished cleaning up. Never rejects. */
export async function removePins(deps: FollowDeps, host: PeerId, names: readonly PinName[]): Promise<boolean> {
  const { requestPins, clock, logger } = deps;
  const untilMs = clock.now() + REMOVAL_MS;
  while (clock.now() < untilMs) {
    const nextMs = clock.now() + POLL_MS;
    try {
      const { pins } = await requestPins(host, { remove: names, waitMs: POLL_MS }, {});
      if (!pins.some(({ state }) => state === 'ending')) return pins.length === 0;
    } catch (error) {
      logger.debug('a host did not respond to a pin removal request', { peer: host, code: errorCode(error) });
    }
    await clock.sleep(Math.max(0, nextMs - clock.now()));
  }
  return false;
}

export function findStatus({ pins }: PinAnswer, wanted: WantedPin): PinStatus | undefined {
  return pins.find((status) => isSamePin(status, nameOfPin(wanted)));
}

function update(task: PinTask, status: PinStatus): void {
  task.state = status.state === 'ending' ? 'refused' : status.state;
  task.reason = status.reason;
  task.presentBytes = status.presentBytes;
  if (status.wantedBytes > 0 || status.state === 'complete') task.wantedBytes = status.wantedBytes;
}

function giveUp(tasks: readonly PinTask[]): void {
  for (const task of tasks.filter(isOpenTask)) {
    task.state = 'unreachable';
    task.reason = `no response for ${TIMEOUT_MS / 1000} s`;
  }
}
