import type { GlanceClient, Identity, NovaConfig, NovaImages } from '@quarry/rig/openstack';
import type { HttpResponse, HttpRequest } from '../http-caller.ts';

/** A sequence of client requests to Glance, or to a server that must behave like Glance. */
export interface Scenario {
  readonly title: string;
  run(context: ScenarioContext): Promise<void>;
  /** Expected status of each response, in order. Confirms that the reference run against Glance behaved as intended. */
  readonly statuses: string;
}

export interface ScenarioContext {
  readonly alice: Identity;
  readonly bob: Identity;
  readonly admin: Identity;
  readonly keystoneUrl: string;
  /** Scratch directory for this run. */
  readonly dir: string;
  /** The value of Glance's `image_size_cap` option, in bytes. */
  readonly imageSizeCap: number;
  /** Deletes an image's file from the Glance store without Glance's knowledge. */
  deleteStoreFile(image: string): Promise<void>;
  /** Returns a client that connects directly to Glance, for test setup. Its requests are not recorded. */
  direct(identity: Identity): GlanceClient;
  /** Returns a client that runs Nova's own code. Its requests, and the exceptions passed to `outcome`, are recorded. */
  nova(identity: Identity, config?: NovaConfig): NovaImages;
  /** Sends a plain HTTP request and records it. If an identity is given, its token is included. */
  call(method: string, path: string, as: Identity | undefined, what?: HttpRequest): Promise<HttpResponse>;
  /** Awaits a Nova operation that is allowed to fail, and records the result for comparison with other runs. */
  outcome(operation: Promise<unknown>): Promise<void>;
}
