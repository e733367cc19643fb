/** Only hosts that know an image's key can make or read its reports. A report is valid for one reader only. */
import { createCipheriv, createDecipheriv, createHmac } from 'node:crypto';
import { imageSecret } from '@quarry/content';
import type { ImageKey, PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { readReportMessage } from './claims-messages.ts';
import type { ReadReport } from './claims-messages.ts';

const NONCE_BYTES = 12;
const TAG_BYTES = 16;

const keyOf = (image: ImageKey, reader: PeerId): Uint8Array =>
  createHmac('sha256', imageSecret(image)).update(`quarry read report v1\0${reader}`).digest();

/** AES-256-GCM: the nonce, the ciphertext, the tag. */
export function sealReport(report: ReadReport, image: ImageKey, reader: PeerId, random: Random): Uint8Array {
  const nonce = random.bytes(NONCE_BYTES);
  const cipher = createCipheriv('aes-256-gcm', keyOf(image, reader), nonce);
  return Buffer.concat([nonce, cipher.update(readReportMessage.encode(report)), cipher.final(), cipher.getAuthTag()]);
}

/** Undefined: the bytes are not a report of this reader about this image. */
export function openReport(sealed: Uint8Array, image: ImageKey, reader: PeerId): ReadReport | undefined {
  if (sealed.length < NONCE_BYTES + TAG_BYTES) return undefined;
  try {
    const cipher = createDecipheriv('aes-256-gcm', keyOf(image, reader), sealed.subarray(0, NONCE_BYTES));
    cipher.setAuthTag(sealed.subarray(-TAG_BYTES));
    const plain = Buffer.concat([cipher.update(sealed.subarray(NONCE_BYTES, -TAG_BYTES)), cipher.final()]);
    return readReportMessage.decode(plain);
  } catch {
    return undefined;
  }
}
