import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { NovaError, type Cloud, type NovaClient, type NovaImages } from '@quarry/rig/openstack';
import { createHttpCaller } from '../http-caller.ts';
import { statusOf } from '../recording/parse-exchanges.ts';
import type { Recorder } from '../recording/start-recorder.ts';
import { transcribe } from '../recording/transcript.ts';
import type { Scenario, ScenarioContext } from './scenario.ts';

export interface ScenarioEnvironment {
  readonly cloud: Cloud;
  readonly nova: NovaClient;
  /** The recording proxy in front of Glance, or in front of a server that must behave like Glance. */
  readonly recorder: Recorder;
  /** Parent of each run's scratch directory. */
  readonly dir: string;
  readonly imageSizeCap: number;
}

export interface ScenarioResult {
  readonly statuses: string;
  /** One string per exchange, followed by one per outcome. Runs that behave the same have equal transcripts. */
  readonly transcript: readonly string[];
}

export async function runScenario(scenario: Scenario, environment: ScenarioEnvironment): Promise<ScenarioResult> {
  const { cloud, nova, recorder } = environment;
  const dir = await mkdtemp(join(environment.dir, 'scenario-'));
  const caller = createHttpCaller(recorder.url);
  const outcomes: string[] = [];
  const context: ScenarioContext = {
    alice: cloud.alice,
    bob: cloud.bob,
    admin: cloud.nova,
    keystoneUrl: cloud.keystone.url,
    dir,
    imageSizeCap: environment.imageSizeCap,
    direct: (identity) => cloud.as(identity),
    deleteStoreFile: (image) => rm(join(cloud.glance.imagesDir, image)),
    nova: (identity, config): NovaImages => nova.at(recorder.url, identity, config),
    call: (method, path, as, { headers, ...what } = {}) =>
      caller.call(method, path, { ...what, headers: as ? { 'x-auth-token': as.token, ...headers } : { ...headers } }),
    async outcome(operation) {
      outcomes.push(
        await operation.then(
          () => 'done',
          (error: unknown) => {
            if (!(error instanceof NovaError)) throw error;
            return error.message;
          },
        ),
      );
    },
  };
  recorder.take(); // discards what was recorded so far
  try {
    await scenario.run(context);
  } finally {
    caller.close();
    await rm(dir, { recursive: true });
  }
  const exchanges = recorder.take();
  return {
    statuses: exchanges.map(({ responses }) => statusOf(responses.at(-1)?.startLine ?? 'none 0')).join(' '),
    transcript: transcribe(exchanges, outcomes, recorder.url),
  };
}
