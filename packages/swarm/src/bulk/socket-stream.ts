import type { OnReadOpts, Socket } from 'node:net';
import type { Clock } from '@quarry/runtime';
import { broken, BufferedStream } from '../network/buffered-stream.ts';

/** The maximum that decryption may still deliver afterwards from data that it has already read. */
const MAX_BACKLOG_BYTES = 1024 * 1024;
/** Maximum size of a TLS record. Small data is joined with the beginning of the following data to fill one record. */
const RECORD_BYTES = 16 * 1024;
/** Maximum number of parts in the queue of the socket. With three or more, Node copies them into one buffer. */
const MAX_QUEUED_PARTS = 2;

export interface SocketStreamOptions {
  readonly clock: Clock;
  readonly sendPartBytes: number;
  /** After this number of bytes the connection takes no further request. Default: no limit. */
  readonly retireBytes?: number | undefined;
  readonly onSent: (byteLength: number) => void;
  readonly onReceived: (byteLength: number) => void;
}

/**
 * Receives data without a reader: before `fill`, and data that was not requested. All sockets of the thread share this
 * buffer, because each read is handled before the next.
 */
const scratch = new Uint8Array(Buffer.allocUnsafeSlow(RECORD_BYTES).buffer);

/**
 * A framed stream on a TCP or TLS socket, for one exchange at a time, so that it never waits for another one. Unread
 * data stays in the kernel, which slows the sender down.
 */
export class SocketStream extends BufferedStream {
  readonly #options: SocketStreamOptions;
  readonly #socket: Socket;
  #receivedBytes = 0;
  #queuedParts = 0;
  /** Small data that waits for the data after it. */
  #held: Uint8Array[] = [];
  #heldBytes = 0;

  /**
   * `open` creates the socket. If it passes `onread` to Node, data is written directly into the buffer of the reader.
   * Otherwise data events are used.
   */
  constructor(open: (onread: OnReadOpts) => Socket, options: SocketStreamOptions) {
    super({ ...options, maxBacklogBytes: MAX_BACKLOG_BYTES });
    this.#options = options;
    /** The reader whose buffer Node uses for the next read. */
    let lentTo = this.reader;
    this.#socket = open({
      buffer: () => {
        lentTo = this.reader;
        return lentTo ? lentTo.target.subarray(lentTo.filled) : scratch;
      },
      callback: (byteLength, buffer) => {
        if (this.ended) return true;
        this.#receivedBytes += byteLength;
        if (lentTo && lentTo === this.reader) this.receivedInPlace(lentTo, byteLength);
        else this.receive(buffer.subarray(0, byteLength), true);
        return true;
      },
    });
    this.#socket.on('data', (chunk: Buffer) => {
      this.#receivedBytes += chunk.byteLength;
      this.receive(chunk, false);
    });
    // A peer may close only its own half, and go on reading. So queued parts must not stay in the socket.
    this.#socket.on('end', () => this.abort(broken('the peer closed the connection')));
    this.#socket.on('error', (error) => this.end(broken('the connection to the peer broke', error)));
    this.#socket.on('close', () => this.end(broken('the connection to the peer broke')));
  }

  get isOpen(): boolean {
    return !this.ended && this.#socket.writable && this.#receivedBytes < (this.#options.retireBytes ?? Infinity);
  }

  async send(bytes: Uint8Array, onPart?: () => void, isMoreComing = false): Promise<void> {
    if (this.ended) throw this.ended;
    let rest = bytes;
    if (this.#heldBytes > 0 || (isMoreComing && rest.byteLength < RECORD_BYTES)) {
      const beginning = rest.subarray(0, RECORD_BYTES - this.#heldBytes);
      rest = rest.subarray(beginning.byteLength);
      if (this.#heldBytes === 0) setImmediate(() => this.#releaseHeld());
      this.#held.push(beginning);
      this.#heldBytes += beginning.byteLength;
      if (isMoreComing && this.#heldBytes < RECORD_BYTES) return;
      await this.#write(this.#takeHeld(), onPart);
    }
    const { sendPartBytes } = this.#options;
    for (let offset = 0; offset < rest.byteLength; offset += sendPartBytes)
      await this.#write(rest.subarray(offset, offset + sendPartBytes), onPart);
  }

  flush(): Promise<void> {
    return this.waitToWrite(() => this.#queuedParts > 0);
  }

  abort(error: Error): void {
    // The socket first, because listeners may fill its buffers with the data of another tenant.
    this.#socket.destroy();
    this.end(error);
  }

  close(): void {
    if (this.ended) return;
    const error = broken('this side closed the connection');
    if (this.#queuedParts > 0) return this.abort(error); // A peer that does not read would keep the socket open.
    this.end(error);
    this.#socket.destroySoon();
  }

  protected setPaused(isPaused: boolean): void {
    if (isPaused) this.#socket.pause();
    else this.#socket.resume();
  }

  /** Returns undefined if there is room in the queue now. */
  #write(part: Uint8Array, onPart: (() => void) | undefined): Promise<void> | undefined {
    if (this.ended) throw this.ended;
    if (this.#queuedParts >= MAX_QUEUED_PARTS)
      return this.waitToWrite(() => this.#queuedParts >= MAX_QUEUED_PARTS).then(() => this.#submit(part, onPart));
    this.#submit(part, onPart);
    return undefined;
  }

  #submit(part: Uint8Array, onPart?: () => void): void {
    this.#queuedParts += 1;
    this.#options.onSent(part.byteLength);
    this.#socket.write(part, (error) => {
      this.#queuedParts -= 1;
      if (!error) onPart?.();
      this.wakeWriter();
      this.#releaseHeld();
    });
  }

  #takeHeld(): Uint8Array {
    const record = Buffer.concat(this.#held, this.#heldBytes);
    this.#held = [];
    this.#heldBytes = 0;
    return record;
  }

  /** Sends held data alone if no more data followed within this turn of the event loop. */
  #releaseHeld(): void {
    if (!this.ended && this.#heldBytes > 0 && this.#queuedParts < MAX_QUEUED_PARTS) this.#submit(this.#takeHeld());
  }
}
