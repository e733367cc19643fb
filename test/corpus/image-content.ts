import { createCipheriv } from 'node:crypto';
import { createFragments, type Fragments } from './fragments.ts';
import { createPrng, type Prng } from './prng.ts';

/**
 * The kind of content to generate. Approximate compression ratios with zstd level 1 on 1 MiB blocks: text 5, binary
 * 2.6, packed 1.
 */
export type ContentKind = 'text' | 'binary' | 'packed';

/**
 * Generates data as a function of seed, kind, stream and index. An image can therefore be written sequentially from a
 * plan, and two images share data wherever their plans match.
 */
export interface ImageContent {
  fill(target: Buffer, kind: ContentKind, stream: number, index: number): void;
}

const zeros = Buffer.alloc(64 * 1024);

export function createImageContent(seed: number): ImageContent {
  const phrases = createFragments(createPrng(seed, 1), textFragment, 2048);
  const blocks = createFragments(createPrng(seed, 2), codeFragment, 4096);
  const key = Buffer.alloc(16);
  const keyPrng = createPrng(seed, 3);
  for (let at = 0; at < key.length; at += 4) key.writeUInt32BE(keyPrng.next32(), at);

  /** The AES-CTR keystream is incompressible, fast to generate, and identical on every machine. */
  const fillPacked = (target: Buffer, stream: number, index: number): void => {
    const counter = Buffer.alloc(16);
    counter.writeUInt32BE(stream >>> 0, 0);
    counter.writeUInt32BE(index >>> 0, 4);
    const cipher = createCipheriv('aes-128-ctr', key, counter);
    for (let at = 0; at < target.length; at += zeros.length) {
      cipher.update(zeros.subarray(0, Math.min(zeros.length, target.length - at))).copy(target, at);
    }
  };

  return {
    fill(target, kind, stream, index) {
      if (kind === 'packed') fillPacked(target, stream, index);
      else if (kind === 'text') fillText(target, 0, target.length, createPrng(seed, 4, stream, index), phrases);
      else fillBinary(target, createPrng(seed, 5, stream, index), phrases, blocks);
    },
  };
}

/** Generates text that resembles logs and scripts: recurring phrases separated by random numbers. */
function fillText(
  target: Buffer,
  from: number,
  to: number,
  prng: Prng,
  phrases: Fragments,
  window: number = prng.below(phrases.count),
): void {
  let at = from;
  while (at < to) {
    const random = prng.next32();
    const skewed = random & 0xffff;
    at = phrases.copy((window + ((skewed * skewed) >>> 23)) % phrases.count, target, at, to);
    for (let digits = 3 + (random >>> 30); digits > 0 && at < to; digits -= 1, at += 1) {
      target[at] = 48 + ((random >>> (16 + digits * 2)) % 10);
    }
  }
}

/** Generates 1 to 8 KiB sections that resemble an executable: code, strings, tables, zeros and compressed data. */
function fillBinary(target: Buffer, prng: Prng, phrases: Fragments, blocks: Fragments): void {
  const codeWindow = prng.below(blocks.count);
  const stringWindow = prng.below(phrases.count);
  let at = 0;
  while (at < target.length) {
    // Always start with code, so that even a very short target is never all zeros.
    const section = at === 0 ? 0 : prng.below(16);
    const end = Math.min(target.length, at + 1024 + prng.below(7 * 1024));
    if (section < 9) fillCode(target, at, end, prng, blocks, codeWindow);
    else if (section < 11) fillText(target, at, end, prng, phrases, stringWindow);
    else if (section < 13) fillTable(target, at, end, prng);
    else if (section < 15) target.fill(0, at, end);
    else fillWords(target, at, end - at, prng);
    at = end;
  }
}

/** Imitates machine code: recurring basic blocks, each followed by a random address. */
function fillCode(target: Buffer, from: number, to: number, prng: Prng, blocks: Fragments, window: number): void {
  let at = from;
  while (at < to) {
    const random = prng.next32();
    const skewed = random & 0xffff;
    at = blocks.copy((window + ((skewed * skewed) >>> 25)) % blocks.count, target, at, to);
    for (let shift = 16; shift <= 24 && at < to; shift += 8, at += 1) target[at] = random >>> shift;
  }
}

/** Imitates symbol tables, relocations and indexes: little-endian records with an increasing first word. */
function fillTable(target: Buffer, from: number, to: number, prng: Prng): void {
  let value = prng.next32() & 0xffffff;
  for (let at = from; at + 8 <= to; at += 8) {
    const random = prng.next32();
    value += 24 + (random & 7);
    target.writeInt32LE(value, at);
    target.writeInt32LE(random >>> 27, at + 4);
  }
  target.fill(0, to - ((to - from) % 8), to);
}

/** Writes a short run of incompressible bytes, stopping at the end of `target`. */
function fillWords(target: Buffer, from: number, count: number, prng: Prng): void {
  const to = Math.min(target.length, from + count);
  for (let at = from; at < to; at += 4) {
    const random = prng.next32();
    for (let byte = 0; byte < 4 && at + byte < to; byte += 1) target[at + byte] = random >>> (8 * byte);
  }
}

function textFragment(prng: Prng): number[] {
  const bytes: number[] = [];
  for (let words = 2 + prng.below(9); words > 0; words -= 1) {
    for (let letters = 2 + prng.below(9); letters > 0; letters -= 1)
      bytes.push(97 + Math.min(prng.below(26), prng.below(26)));
    bytes.push(words === 1 ? 10 : 32);
  }
  return bytes;
}

/** Real code is dominated by a few opcodes, so each instruction's first byte is picked from a small set. */
function codeFragment(prng: Prng): number[] {
  const bytes: number[] = [];
  for (let instructions = 8 + prng.below(24); instructions > 0; instructions -= 1) {
    bytes.push(0x40 + prng.below(24));
    for (let operands = prng.below(5); operands > 0; operands -= 1) bytes.push(prng.below(256));
  }
  return bytes;
}
