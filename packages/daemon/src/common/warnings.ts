import { systemClock } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { PassthroughReason } from '@quarry/tracker';

/** The topic of the warning that a seeder needs qemu-img, and cannot run it. */
export const QEMU_IMG_TOPIC = 'qemu-img';

/** The topic of the warning that no seeder has signed an image, which this host then read from Glance. */
export const UNSIGNED_TOPIC = 'unsigned';
/** The topic of the warning that Glance hides an image from a seeder. */
export const HIDDEN_TOPIC = 'account';
/** The topic of the warning that this node runs but does not serve Nova, whose requests go to Glance. */
export const PASSTHROUGH_TOPIC = 'passthrough';
/** The topic of the warning that the cache disk of this node fails. */
export const CACHE_TOPIC = 'cache';
/** The topic of the warning that a lasting cause slows unshelves. */
export const SLOW_UNSHELVES_TOPIC = 'slow-unshelves';
/** The topic of the warning that this host has no connection to a seeder. */
export const ISOLATED_TOPIC = 'isolated';
/** The topic of the warning that hosts connect, but no chunks arrive. */
export const DATA_TOPIC = 'data';

/** Programs read the topic, and people read the message. */
export interface Warning {
  readonly topic: string;
  readonly message: string;
}

export type Warnings = ReturnType<typeof createWarnings>;

/** Why this node only passes Nova's requests on to Glance. Undefined if it serves them. */
export function passthroughReasonOf(warnings: Pick<Warnings, 'find'>): PassthroughReason | undefined {
  if (warnings.find(PASSTHROUGH_TOPIC) !== undefined) return 'gateway';
  return warnings.find(CACHE_TOPIC) === undefined ? undefined : 'cache';
}

/** The problems of this daemon, which `quarry status` shows. The log gets only the first message of a topic. */
export function createWarnings({ logger, clock = systemClock }: { readonly logger: Logger; readonly clock?: Clock }) {
  const warnings = new Map<string, { readonly message: string; readonly untilMs: number }>();
  const find = (topic: string): string | undefined => {
    const warning = warnings.get(topic);
    return warning && clock.now() < warning.untilMs ? warning.message : undefined;
  };
  return {
    get all(): readonly Warning[] {
      return [...warnings].flatMap(([topic, { message }]) => (find(topic) === undefined ? [] : { topic, message }));
    },
    find,
    /**
     * A new `message` replaces the warning with the same `topic`. An undefined `message` removes that warning.
     * A warning about an event ends after `forMs`.
     */
    set(topic: string, message: string | undefined, { forMs = Infinity }: { readonly forMs?: number } = {}): void {
      if (message === undefined) return void warnings.delete(topic);
      if (find(topic) === undefined) logger.warn(message, { topic });
      warnings.set(topic, { message, untilMs: clock.now() + forMs });
    },
  };
}
