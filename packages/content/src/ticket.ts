import { checkKeyBytes, isSignedBy, PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from './signature.ts';
import { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { idBytes, manifestIdFrom } from './ids.ts';
import type { ManifestId } from './ids.ts';
import type { Signer } from './image-record.ts';

/**
 * "`bearer` may have this manifest until `expiresAtMs`", signed by a node that has checked it. Not a secret: only the
 * bearer can use it.
 */
export interface Ticket {
  readonly manifest: ManifestId;
  /** Peer id, as text, of the node that may use the ticket. */
  readonly bearer: string;
  /** Unix milliseconds on the signer's clock. */
  readonly expiresAtMs: number;
  /** Raw Ed25519 public key, 32 bytes. */
  readonly signer: Uint8Array;
  /** Ed25519 signature over a context string and all fields before this one (FORMAT.md). 64 bytes. */
  readonly signature: Uint8Array;
}

export type TicketFields = Omit<Ticket, 'signer' | 'signature'>;

const MAGIC = 'QTK1';
/** Prefix of the signed bytes, so that a signature for another purpose is never valid for a ticket. */
const CONTEXT = Buffer.from('quarry ticket v1\0', 'latin1');
const MAX_BEARER_BYTES = 128;

export function encodeTicket(ticket: Ticket): Uint8Array {
  checkKeyBytes(ticket.signer, ticket.signature);
  const writer = new ByteWriter();
  writer.raw(statementOf(ticket));
  writer.raw(ticket.signature);
  return writer.finish();
}

/**
 * Copies the bytes it needs. Does not check the signature: `verifyTicket` does.
 * @throws ContentError CONTENT_TOO_LARGE, CONTENT_MALFORMED
 */
export function decodeTicket(bytes: Uint8Array): Ticket {
  checkEncodedBytes('ticket', bytes, limits.maxTicketBytes);
  const reader = new ByteReader(bytes, 'ticket');
  reader.magic(MAGIC);
  const manifest = manifestIdFrom(reader.view(limits.digestBytes));
  const bearer = reader.text();
  const bearerBytes = Buffer.byteLength(bearer);
  if (bearerBytes < 1 || bearerBytes > MAX_BEARER_BYTES) throw reader.malformed(`has a bearer of ${bearerBytes} bytes`);
  const ticket = {
    manifest,
    bearer,
    expiresAtMs: reader.varint(),
    signer: reader.copy(PUBLIC_KEY_BYTES),
    signature: reader.copy(SIGNATURE_BYTES),
  };
  reader.end();
  return ticket;
}

export async function signTicket(fields: TicketFields, by: Signer): Promise<Ticket> {
  const signer = new Uint8Array(by.publicKey);
  const signature = await by.sign(signedBytes({ ...fields, signer }));
  checkKeyBytes(signer, signature);
  return { ...fields, signer, signature };
}

/**
 * Checks the signature. The caller must check whether this signer may issue tickets, and the bearer and the expiry.
 * @throws ContentError CONTENT_BAD_SIGNATURE
 */
export function verifyTicket(ticket: Ticket): void {
  if (isSignedBy(ticket.signer, signedBytes(ticket), ticket.signature)) return;
  const signer = Buffer.from(ticket.signer).toString('hex');
  throw new ContentError('CONTENT_BAD_SIGNATURE', `the ticket is not signed by ${signer}`, {
    details: { manifest: ticket.manifest, signer },
  });
}

function signedBytes(ticket: Omit<Ticket, 'signature'>): Uint8Array {
  return Buffer.concat([CONTEXT, statementOf(ticket)]);
}

/** The bytes of a ticket before its signature. */
function statementOf(ticket: Omit<Ticket, 'signature'>): Uint8Array {
  const writer = new ByteWriter();
  writer.magic(MAGIC);
  writer.raw(idBytes(ticket.manifest));
  writer.text(ticket.bearer);
  writer.varint(ticket.expiresAtMs);
  writer.raw(ticket.signer);
  return writer.finish();
}
