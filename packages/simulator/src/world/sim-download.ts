import { UNTRUSTED_SPREAD_MS } from '@quarry/tracker/decisions';
import { initialState, nextState, stateDefaults } from '@quarry/download/states';
import type { DownloadState, Observations, StateTuning } from '@quarry/download/states';
import type { Storm } from '@quarry/scenario';
import { findDescriptors } from './descriptors.ts';
import { finishUnshelve } from './finish-unshelve.ts';
import { OriginRead } from './origin-read.ts';
import type { Download, Fetch, Host } from './world.ts';
import { CHUNK_BYTES, packsOf } from './sim-packs.ts';
import type { Segment, SegmentChunks } from './sim-packs.ts';
import { isPrepared, requestSeeding, SEEDING_POLL_MS } from './sim-seeding.ts';

/** As in the daemon, a fetch fails after this long without progress. */
const GIVE_UP_MS = 60_000;
/** A failed direct read is retried after RETRY_MS, until the origin has been failing for ORIGIN_FAILS_MS. */
const RETRY_MS = 500;
const ORIGIN_FAILS_MS = 300_000;

interface DirectRead {
  readonly read: OriginRead;
  /** The chunk position at which the read started, and the bytes already reported to the download state machine. */
  readonly from: number;
  seenBytes: number;
  /** The bytes that Glance sends for each chunk. */
  readonly chunkBytes: number;
  readonly span: number | undefined;
}

/** An ordinary download tries Glance if its peers are slow. A prepared disk does so only if they have stalled. */
function tuningFor(storm: Storm, image: number): StateTuning {
  const assumed = stateDefaults.assumedBytesPerSecond * (storm.rateScale ?? 1);
  return { ...stateDefaults, assumedBytesPerSecond: isPrepared(storm, image) ? 1 : assumed };
}

/**
 * One simulated unshelve. The daemon's real download state machine decides whether it waits for the swarm or reads from
 * Glance.
 */
export class SimDownload implements Download {
  readonly #host: Host;
  readonly #unshelve: number;
  readonly #image: number;
  readonly #wants: SegmentChunks;
  readonly #tuning: StateTuning;
  readonly #span: number | undefined;
  #state: DownloadState = initialState;
  #fetch: Fetch | undefined;
  #hasFetchFailed = false;
  #isUnsigned = false;
  /** Whether a seeder accepted the most recent request to read the image. */
  #hasSeeder = false;
  /** Whether a seeder has told the host to stream the unsigned image from Glance. */
  #isStreaming = false;
  #direct: DirectRead | undefined;
  /** The image's chunks in order. Computed lazily, because only a direct download needs them. */
  #chunks: (readonly [Segment, number])[] | undefined;
  /** Number of leading chunks of the image that a direct download has delivered. */
  #position = 0;
  /**
   * When the tracker is not trusted, its reports that data is spreading among the peers count as progress only until
   * this time.
   *
   * The next two fields track what the state machine has been told: `#seenBytes` counts fetched bytes that were already
   * reported, and `#closedBytes` counts bytes from closed direct reads that were not reported yet.
   */
  #trustsUntilMs: number | undefined;
  #seenBytes = 0;
  #closedBytes = 0;
  #tickedAtMs = 0;
  #progressAtMs = 0;
  #retryAtMs = 0;
  #failsSinceMs = Infinity;
  #swarmedAtMs = 0;
  /** What the host had received from peers and seeders at the last tick, for all of its downloads. */
  #hostBytes = 0;

  constructor(host: Host, unshelve: number) {
    const { storm, packs, trace, queue } = host.world;
    const image = storm.unshelves[unshelve]?.image ?? 0;
    this.#host = host;
    this.#unshelve = unshelve;
    this.#image = image;
    this.#wants = packs.chunksOfImage(image);
    this.#tuning = tuningFor(storm, image);
    this.#span = trace?.begin(queue.nowMs, host.endpoint, 'unshelve', storm.images[image]?.name ?? '', { unshelve });
    host.downloads.add(this);
  }

  /** Starts the download, or restarts it after the host has restarted. */
  start(): void {
    const host = this.#host;
    this.#state = initialState;
    this.#hasFetchFailed = false;
    this.#isStreaming = false;
    this.#position = 0;
    this.#seenBytes = 0;
    this.#retryAtMs = 0;
    this.#failsSinceMs = Infinity;
    const { nowMs } = host.world.queue;
    this.#tickedAtMs = nowMs;
    this.#progressAtMs = nowMs;
    this.#swarmedAtMs = nowMs;
    this.#resolve();
    host.after(stateDefaults.tickMs, () => this.#tick());
  }

  /**
   * Starts the fetch if the image is signed. Otherwise, repeats a seeding request until a seeder has signed the
   * image or tells the host to stream it.
   */
  #resolve(): void {
    const host = this.#host;
    if (!host.downloads.has(this) || this.#isStreaming) return;
    this.#isUnsigned = !host.world.signed.has(this.#image);
    if (this.#isUnsigned) {
      this.#hasSeeder = requestSeeding(host, this.#image, () => this.#stream());
      host.after(SEEDING_POLL_MS, () => this.#resolve());
      return;
    }
    findDescriptors(host, packsOf(this.#wants.keys()), () => {
      if (!host.downloads.has(this)) return;
      this.#progressAtMs = host.world.queue.nowMs;
      this.#fetch = host.fetcher.fetch(this.#wants, () => this.#end());
    });
  }

  #stream(): void {
    if (!this.#host.downloads.has(this) || !this.#isUnsigned) return;
    this.#isStreaming = true;
    this.#readDirectly();
  }

  #source(): Observations['source'] {
    if (this.#hasFetchFailed || this.#isStreaming || (this.#isUnsigned && !this.#hasSeeder)) return 'none';
    if (this.#isUnsigned) return 'seeder';
    return this.#fetch ? 'swarm' : 'searching';
  }

  /** Suspends the download when the host's process dies. */
  pause(): void {
    this.#closeDirect();
    this.#fetch = undefined;
  }

  #tick(): void {
    const host = this.#host;
    if (!host.downloads.has(this)) return;
    const { queue, storm, limit, trace, timeOfDayMs } = host.world;
    const { nowMs } = queue;
    const swarmBytes = (this.#fetch?.receivedBytes ?? this.#seenBytes) - this.#seenBytes;
    const spreadAtMs = this.#fetch?.spreadAtMs ?? -Infinity;
    const hasSpread = spreadAtMs > this.#tickedAtMs;
    const isMoving = this.#isQueued() || swarmBytes > 0;
    const waitedMs = isMoving && swarmBytes === 0 ? 0 : nowMs - this.#tickedAtMs;
    const originBytes = this.#countDirect();
    this.#seenBytes += swarmBytes;
    this.#tickedAtMs = nowMs;
    if (isMoving) this.#swarmedAtMs = nowMs;
    if (isMoving || hasSpread || (this.#fetch && host.fetcher.readsOrigin(this.#fetch))) this.#progressAtMs = nowMs;
    if (this.#fetch && nowMs - this.#progressAtMs >= GIVE_UP_MS) {
      host.fetcher.abort(this.#fetch);
      this.#fetch = undefined;
      this.#hasFetchFailed = true;
      if (!storm.origin.isReadable) return this.#end(`no host sent the missing chunks within ${GIVE_UP_MS} ms`);
    }
    host.after(stateDefaults.tickMs, () => this.#tick());
    if (!storm.origin.isReadable) return;
    const source = this.#source();
    const tracker = host.client.session?.tracker.host;
    const isTrusted = tracker === host || tracker?.isSeeder === true;
    if (hasSpread && !isTrusted) this.#trustsUntilMs ??= nowMs + UNTRUSTED_SPREAD_MS;
    const isTrustedHost = hasSpread && (isTrusted || nowMs < (this.#trustsUntilMs ?? 0));
    // Because `remainingBytes` is 0, the state machine falls back to Glance earlier than it does in the daemon.
    const seen = { waitedMs, swarmBytes, originBytes, hasSpread: isTrustedHost, remainingBytes: 0 };
    const before = this.#state.name;
    const limitBytesPerSecond = limit.bytesPerSecond;
    this.#state = nextState(this.#state, { ...seen, source, limitBytesPerSecond }, timeOfDayMs + nowMs, this.#tuning);
    if (this.#state.name !== before) trace?.mark(nowMs, host.endpoint, 'decision', this.#state.name);
    const { stallMs, spreadMs } = stateDefaults;
    const isSilent = nowMs - this.#swarmedAtMs >= (this.#state.sinceSpreadMs < stallMs ? spreadMs : stallMs);
    if (isSilent && this.#retryAtMs === Infinity) this.#end('neither other hosts nor Glance sent the missing chunks');
    else if (this.#state.name === 'direct') this.#readDirectly();
    else this.#closeDirect();
  }

  /** Call once per tick. As in the daemon, a prepared disk is not stalled while it waits behind the host's other fetches. */
  #isQueued(): boolean {
    const { receivedBytes, world } = this.#host;
    const before = this.#hostBytes;
    this.#hostBytes = receivedBytes.peer + receivedBytes.seeder;
    return this.#fetch !== undefined && this.#hostBytes > before && isPrepared(world.storm, this.#image);
  }

  /**
   * Reads directly from Glance, starting at the first chunk that is not cached. Without a manifest, the host cannot use
   * its cache, so Nova receives Glance's entire file and writes it to the disk.
   */
  #readDirectly(): void {
    const reader = this.#host;
    const { storm, queue, trace, counts } = reader.world;
    const chunks = (this.#chunks ??= [...this.#wants].flatMap(([segment, set]) =>
      [...set.keys()].flatMap((chunk) => (set[chunk] === 1 ? [[segment, chunk] as const] : [])),
    ));
    const isPresent = (at: number): boolean =>
      !this.#isUnsigned && reader.cache.segmentOf(chunks[at]![0]).has(chunks[at]![1]);
    const before = this.#position;
    while (this.#position < chunks.length && isPresent(this.#position)) this.#position += 1;
    if (this.#position === chunks.length) return this.#end();
    if (this.#position > before) this.#closeDirect();
    if (this.#direct || queue.nowMs < this.#retryAtMs) return;
    let until = this.#position;
    while (until < chunks.length && !isPresent(until)) until += 1;
    const chunkBytes = CHUNK_BYTES * (this.#isUnsigned ? (storm.images[this.#image]?.fileSizeFactor ?? 1) : 1);
    const bytes = (until - this.#position) * chunkBytes;
    const onEnd = (isComplete: boolean): void => {
      this.#closeDirect();
      if (isComplete) return this.#readDirectly();
      // As in the daemon, only delivered data counts as progress, and part of a chunk is not delivered.
      this.#failsSinceMs = Math.min(read.receivedBytes >= chunkBytes ? Infinity : this.#failsSinceMs, queue.nowMs);
      this.#retryAtMs = queue.nowMs - this.#failsSinceMs < ORIGIN_FAILS_MS ? queue.nowMs + RETRY_MS : Infinity;
    };
    const span = trace?.begin(queue.nowMs, reader.endpoint, 'originRead', 'direct', { bytes });
    const read = new OriginRead({ reader, bytes, isCached: this.#isUnsigned, onEnd });
    this.#direct = { read, from: this.#position, seenBytes: 0, chunkBytes, span };
    counts.directReads += 1;
  }

  /**
   * Delivers the data that the direct read has received, and returns the bytes not yet reported to the state machine.
   */
  #countDirect(): number {
    this.#deliver();
    const bytes = this.#closedBytes + (this.#direct ? this.#direct.read.receivedBytes - this.#direct.seenBytes : 0);
    this.#closedBytes = 0;
    if (this.#direct) this.#direct.seenBytes = this.#direct.read.receivedBytes;
    return bytes;
  }

  #deliver(): void {
    if (!this.#direct) return;
    const { from, read, chunkBytes } = this.#direct;
    const until = from + Math.floor(read.receivedBytes / chunkBytes + 1e-6); // allow for floating-point error
    for (; this.#position < until; this.#position += 1)
      this.#host.world.invariants.readFromOrigin(...this.#chunks![this.#position]!, 'direct');
  }

  #closeDirect(): void {
    if (!this.#direct) return;
    const { read, seenBytes, span } = this.#direct;
    const { trace, queue } = this.#host.world;
    this.#deliver();
    read.stop();
    this.#closedBytes += read.receivedBytes - seenBytes;
    this.#direct = undefined;
    if (span !== undefined) trace?.end(queue.nowMs, span);
  }

  #end(error?: string): void {
    const host = this.#host;
    const { unshelves, counts, invariants, trace, queue } = host.world;
    if (!host.downloads.delete(this)) return;
    this.#closeDirect();
    if (this.#fetch) host.fetcher.abort(this.#fetch);
    const why = error ?? this.#findMissing();
    Object.assign(unshelves[this.#unshelve] ?? {}, { endedMs: queue.nowMs, why });
    if (why === undefined) {
      counts.finished += 1;
      finishUnshelve(host, this.#unshelve, { isStreamed: this.#isUnsigned });
    }
    invariants.ended(this.#unshelve, why);
    if (this.#span !== undefined) trace?.end(queue.nowMs, this.#span, why === undefined ? {} : { error: why });
  }

  /** Returns an error message if any of the image's chunks was neither delivered by a direct download nor cached. */
  #findMissing(): string | undefined {
    if (this.#position === this.#chunks?.length) return undefined;
    const [segment] = [...this.#wants].find(([one, set]) => this.#host.cache.missingOf(one, set) > 0) ?? [];
    return segment && `the host is missing chunks of pack ${segment.of.index} segment ${segment.segment}`;
  }
}
