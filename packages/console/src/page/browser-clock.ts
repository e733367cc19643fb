/** The console's clock. Tests replace it, so no other file should use the browser's clock directly. */
export interface PageClock {
  /** The browser's current time, in Unix milliseconds. */
  wallMs(): number;
  /** Runs `work` once after `ms`. Returns a function that cancels it. */
  after(ms: number, work: () => void): () => void;
}

export const browserClock: PageClock = {
  wallMs: () => Date.now(),
  after(ms, work) {
    const timer = globalThis.setTimeout(work, ms);
    return () => clearTimeout(timer);
  },
};
