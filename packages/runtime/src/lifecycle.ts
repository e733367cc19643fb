/** Closes resources in reverse order of registration. Every close callback runs, even if another one fails. */
export interface Lifecycle {
  /** Aborted when closing starts. */
  readonly signal: AbortSignal;
  /** Registers a close callback. It runs immediately if closing has already started. */
  onClose(name: string, close: () => void | Promise<void>): void;
  /**
   * Runs each close callback once, and rejects with an AggregateError that lists the failures. A close callback must
   * not await this promise.
   */
  close(reason?: Error): Promise<void>;
}

export function createLifecycle(): Lifecycle {
  const controller = new AbortController();
  const closers: { readonly name: string; readonly close: () => void | Promise<void> }[] = [];
  const failures: Error[] = [];
  let closing: Promise<void> | undefined;
  let isRunning = false;
  const runAll = async (): Promise<void> => {
    isRunning = true;
    for (let closer = closers.pop(); closer; closer = closers.pop()) {
      try {
        await closer.close();
      } catch (cause) {
        failures.push(new Error(`could not close ${closer.name}`, { cause }));
      }
    }
    isRunning = false;
    if (failures.length > 0) throw new AggregateError(failures, failures.map((failure) => failure.message).join('; '));
  };
  return {
    signal: controller.signal,
    onClose(name, close) {
      closers.push({ name, close });
      if (!closing || isRunning) return;
      closing = runAll();
      closing.catch(() => {}); // reported by the next call to `close`
    },
    close(reason = new Error('closing')) {
      if (!closing) {
        // Set the state before aborting, because abort listeners may register callbacks or call `close`.
        isRunning = true;
        closing = Promise.resolve().then(runAll);
        controller.abort(reason);
      }
      return closing;
    },
  };
}
