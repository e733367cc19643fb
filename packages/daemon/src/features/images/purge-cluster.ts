/** The seeder's side of `quarry purge --cluster`, which collects the result from every host. */
import type { PeerId } from '@quarry/content';
import { counted, createSemaphore, formatBytes, messageOf } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { amount } from '@quarry/runtime/schema';
import type { HostResult } from '@quarry/summaries/orders';
import { encodeSetting, type ClusterSetting } from '@quarry/tracker';
import * as v from 'valibot';
import type { HostList } from '../../cluster/host-list.ts';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import type { Body, Caller } from '../../control/control-call.ts';
import { APPLIES_LATER, describeHosts, type HostResultDeps } from '../../operator/host-results.ts';
import { callMember } from '../../operator/member-routes.ts';
import { confirmPurge, showHeld, type HeldImages, type Remains } from './api.ts';

export interface PurgeClusterDeps extends HostResultDeps {
  readonly swarm: Pick<QuarrySwarm, 'members' | 'absentMembers' | 'callMember'>;
  readonly hostList: Pick<HostList, 'all'>;
  readonly clock: Clock;
}

type CallOptions = Abortable & { readonly caller: Caller; readonly owned: ReadonlySet<string> };
export type Outcome = Pick<HostResult, 'state' | 'detail'>;

/** The answers of the other connected hosts, and the results of the hosts that gave none. */
interface Answers<Answer> {
  readonly answers: ReadonlyMap<PeerId, Answer>;
  readonly missed: readonly HostResult[];
}

const CONCURRENT = 64;
/** Each request takes up to 5 seconds. */
const MAX_REQUESTS = 60;
/** Keeps requests and responses within the size limit for calls between hosts. */
const OWNED_PER_CALL = 256;
const heldSchema = v.object({ images: amount, bytes: amount });
const progressSchema = v.variant('state', [
  v.object({ state: v.literal('deleting') }),
  v.object({
    state: v.literal('deleted'),
    leftBytes: amount,
    borrowers: v.array(v.string()),
    baseFiles: v.optional(v.array(v.string())),
  }),
]);
const BANNED = 'the host is banned and receives no commands: erase its disk and run "quarry hosts remove"';

/** Of a project's images that the target does not select, the totals include only those that fit in one call. */
export function askHeld(deps: PurgeClusterDeps, target: string, options: CallOptions): Promise<Answers<HeldImages>> {
  const body = { target, owned: [...options.owned].slice(0, OWNED_PER_CALL) };
  return askAll(deps, '', options, async (call) => v.parse(heldSchema, await call(showHeld.path, body)));
}

/** The request includes the purge, because it can reach a host before the tracker's copy does. */
export function askToPurge(deps: PurgeClusterDeps, setting: ClusterSetting, options: CallOptions) {
  const encoded = Buffer.from(encodeSetting(setting)).toString('base64');
  const names = [...options.owned];
  return askAll(deps, APPLIES_LATER, options, async (call): Promise<Remains> => {
    const parts: Remains[] = [];
    for (let first = 0; first === 0 || first < names.length; first += OWNED_PER_CALL) {
      const body = { setting: encoded, owned: names.slice(first, first + OWNED_PER_CALL) };
      parts.push(await awaitDeleted(() => call(confirmPurge.path, body)));
    }
    const isListed = parts.every(({ baseFiles }) => baseFiles);
    return {
      leftBytes: parts.at(-1)?.leftBytes ?? 0, // a host accumulates this for each target
      borrowers: parts.flatMap(({ borrowers }) => borrowers),
      baseFiles: isListed ? parts.flatMap(({ baseFiles = [] }) => baseFiles) : undefined,
    };
  });
}

async function awaitDeleted(request: () => Promise<unknown>): Promise<Remains> {
  for (let requests = 0; requests < MAX_REQUESTS; requests += 1) {
    const progress = v.parse(progressSchema, await request());
    if (progress.state === 'deleted') return progress;
  }
  throw new Error('the host is still deleting: run the command again later');
}

async function askAll<Answer>(
  deps: PurgeClusterDeps,
  offlineDetail: string,
  { caller, signal }: CallOptions,
  ask: (call: (path: string, body: Body) => Promise<unknown>) => Promise<Answer>,
): Promise<Answers<Answer>> {
  const { swarm, hostList } = deps;
  const resultOf = describeHosts(deps);
  const answers = new Map<PeerId, Answer>();
  const missed = new Map<string, HostResult>();
  for (const { peer } of swarm.absentMembers()) missed.set(peer, resultOf(peer, 'offline', offlineDetail));
  for (const { peer, state } of hostList.all())
    if (state === 'banned') missed.set(peer, resultOf(peer, 'failed', BANNED));
  const slots = createSemaphore(CONCURRENT);
  const asking = swarm.members().map(async ({ peer }) => {
    const call = (path: string, body: Body) =>
      callMember(peer, { path, body, caller, name: 'the host' }, deps, { signal });
    try {
      answers.set(peer, await slots.run(() => ask(call), { signal }));
    } catch (error) {
      signal.throwIfAborted();
      missed.set(peer, resultOf(peer, 'unconfirmed', messageOf(error)));
    }
  });
  await Promise.all(asking);
  return { answers, missed: [...missed.values()] };
}

export function heldText({ images, bytes }: HeldImages): string {
  return images + bytes === 0 ? 'nothing' : `${counted(images, 'image')} (${formatBytes(bytes)})`;
}

/** `held` is what the host had before the purge, if it has reported that. */
export function outcomeOfPurge({ leftBytes, baseFiles }: Remains, held: HeldImages | undefined): Outcome {
  const details = [...(held ? [deletedText(held)] : []), ...(baseFiles ? [] : ["did not check Nova's _base"])];
  if (leftBytes === 0) return { state: 'done', detail: details.join('; ') };
  const detail = `${formatBytes(leftBytes)} is still used by a transfer, a lazy file or another image: run the command again later`;
  return { state: 'failed', detail };
}

function deletedText(held: HeldImages): string {
  return held.images + held.bytes === 0 ? 'had nothing to delete' : `deleted ${heldText(held)}`;
}
