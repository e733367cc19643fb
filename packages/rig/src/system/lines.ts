import { unlessAborted, type AbortOptions } from '@quarry/runtime';

/** The lines that a program has printed so far. */
export interface Lines {
  readonly add: (line: string) => void;
  /** Resolves with the first matching line, including earlier ones. Rejects if `fails` does so first. */
  find(
    matches: (line: string, index: number) => boolean,
    fails: Promise<never>,
    options?: AbortOptions,
  ): Promise<string>;
}

export function createLines(): Lines {
  const lines: string[] = [];
  let nextLine = Promise.withResolvers<void>();
  return {
    add(line) {
      lines.push(line);
      nextLine.resolve();
      nextLine = Promise.withResolvers();
    },
    async find(matches, fails, options = {}) {
      for (;;) {
        const line = lines.find(matches);
        if (line !== undefined) return line;
        await unlessAborted(Promise.race([nextLine.promise, fails]), options);
      }
    },
  };
}
