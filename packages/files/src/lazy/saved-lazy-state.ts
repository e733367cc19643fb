import { createSemaphore } from '@quarry/runtime';
import type { LazyState, LazyStates } from './lazy-state.ts';

/** The persistent state of one lazy file. A change becomes visible only after it is on disk. */
export class SavedLazyState {
  #current: LazyState;
  readonly #states: Pick<LazyStates, 'save'>;
  readonly #saving = createSemaphore(1);

  constructor(states: Pick<LazyStates, 'save'>, initial: LazyState) {
    this.#states = states;
    this.#current = initial;
  }

  get current(): LazyState {
    return this.#current;
  }

  /** The file's name in its directory, which is the ID of its manifest. */
  get name(): string {
    return this.#current.rawImage.manifest.id;
  }

  /** Whether no owner needs the complete file. This is also true for a new file, which has no owners yet. */
  get isIdle(): boolean {
    const { owners, idleOwners } = this.#current;
    return owners.keys().every((label) => idleOwners.includes(label));
  }

  update(change: Partial<LazyState>): Promise<void> {
    return this.#saving.run(async () => {
      const next = { ...this.#current, ...change };
      await this.#states.save(next);
      this.#current = next;
    });
  }
}
