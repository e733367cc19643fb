import type { Logger } from '@quarry/runtime';

/** The topic of the warning that a seeder needs qemu-img, and cannot run it. */
export const QEMU_IMG_TOPIC = 'qemu-img';

export type Warnings = ReturnType<typeof createWarnings>;

/**
 * What is wrong with this daemon now, for people: each warning is logged once, and `quarry status` shows all of them.
 */
export function createWarnings({ logger }: { readonly logger: Logger }) {
  const messages = new Map<string, string>();
  return {
    get all(): readonly string[] {
      return [...messages.values()];
    },
    find: (topic: string): string | undefined => messages.get(topic),
    /** `topic` names what the warning is about; a later one replaces it, and undefined ends it. */
    set(topic: string, message: string | undefined): void {
      if (message === undefined) messages.delete(topic);
      else if (!messages.has(topic)) logger.warn(message, { topic });
      if (message !== undefined) messages.set(topic, message);
    },
  };
}
