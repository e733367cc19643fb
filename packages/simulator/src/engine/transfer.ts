import type { Flow, FlowEntry, FlowNetwork, Link } from './flow-network.ts';

export interface TransferRequest {
  readonly bytes: number;
  /** The links that every byte crosses. Undefined entries stand for unlimited resources, and are ignored. */
  readonly links: readonly (Link | undefined)[];
  /** Called once, with the time at which the last byte has moved. It must not add a flow synchronously. */
  readonly onDone: (atMs: number) => void;
  /** Checked before each step. Once it returns true, the transfer stops without calling `onDone`. */
  readonly isAborted?: () => boolean;
}

/** A flow of a fixed number of bytes that are all available from the start, such as an HTTP download or a file copy. */
export class Transfer implements Flow {
  readonly links: readonly Link[];
  readonly #isAborted: TransferRequest['isAborted'];
  readonly #onDone: TransferRequest['onDone'];
  readonly #entry: FlowEntry;
  /** A field that starts as undefined would make V8 allocate a number for every update. */
  #remainingBytes = NaN;

  /** Starts the transfer. `request.bytes` must be positive. */
  constructor(net: FlowNetwork, request: TransferRequest) {
    this.links = request.links.filter((link) => link !== undefined);
    this.#isAborted = request.isAborted;
    this.#onDone = request.onDone;
    this.#remainingBytes = request.bytes;
    this.#entry = net.add(this);
  }

  sendableBytes(): number {
    if (this.#isAborted?.()) {
      this.#entry.isRemoved = true;
      return 0;
    }
    return this.#remainingBytes;
  }

  move(bytes: number, atMs: number): void {
    this.#remainingBytes -= bytes;
    // Allow for floating-point error in the sum of the steps.
    if (this.#remainingBytes > 0.01) return;
    this.#entry.isRemoved = true;
    this.#onDone(atMs);
  }
}
