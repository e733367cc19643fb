/** The signed form of a cluster setting. Hosts have saved these bytes, so the encoding must never change. */
import { ByteReader, ByteWriter, isSignedBy } from '@quarry/content';
import type { PeerId, Signer } from '@quarry/content';
import type { OriginLimit } from '../quota/quota-messages.ts';

/** What a seeder changes for the whole cluster. */
export type SettingChange =
  /** Overrides the limit on reads from the origin in the configuration of all members. */
  | { readonly kind: 'budget'; readonly budget: OriginLimit }
  | { readonly kind: 'configuredBudget' }
  | { readonly kind: 'ban'; readonly peer: PeerId; readonly reason: string }
  | { readonly kind: 'unban'; readonly peer: PeerId }
  /** The limit of the seeder that is the tracker. It applies to all hosts, also while no seeder runs. */
  | { readonly kind: 'seederBudget'; readonly budget: OriginLimit };

/** A seeder: its identity, and the cluster key with which it signs. */
export interface Issuer {
  readonly publicKey: Uint8Array;
  readonly authority: Signer;
}

export interface ClusterSetting {
  readonly change: SettingChange;
  /** Unix milliseconds of the issuer's clock. Higher than in all settings on the subject that the issuer knew. */
  readonly issuedAtMs: number;
  /** The raw Ed25519 key of the issuer, 32 bytes. */
  readonly issuer: Uint8Array;
  /** Made with the cluster key. */
  readonly signature: Uint8Array;
}

/** Maximum number of subjects: the two budgets, and each peer that was ever banned in the whole cluster. */
export const MAX_SETTINGS = 16_384;
const CONTEXT = Buffer.from('quarry order\n');
const VERSION = 2;
const KINDS: readonly SettingChange['kind'][] = ['budget', 'configuredBudget', 'ban', 'unban', 'seederBudget'];

/** Only the latest setting counts for each subject. */
export function subjectOf({ change }: Pick<ClusterSetting, 'change'>): string {
  if ('peer' in change) return `peer ${change.peer}`;
  return change.kind === 'seederBudget' ? 'seederBudget' : 'budget';
}

/** Whether the table has room for the setting and no later one. At the same time the signature decides. */
export function isNewIn(table: ReadonlyMap<string, ClusterSetting>, setting: ClusterSetting): boolean {
  const known = table.get(subjectOf(setting));
  if (!known) return table.size < MAX_SETTINGS;
  return (setting.issuedAtMs - known.issuedAtMs || Buffer.compare(setting.signature, known.signature)) > 0;
}

/** Rejects a change that other hosts could not decode. */
export async function signSetting(change: SettingChange, issuedAtMs: number, issuer: Issuer): Promise<ClusterSetting> {
  const statement = encodeStatement({ change, issuedAtMs, issuer: issuer.publicKey });
  return decodeSetting(Buffer.concat([statement, await issuer.authority.sign(Buffer.concat([CONTEXT, statement]))]));
}

/** Whether the cluster key has signed the setting. `cluster` is its public half. */
export function isGenuine(setting: ClusterSetting, cluster: Uint8Array): boolean {
  return isSignedBy(cluster, Buffer.concat([CONTEXT, encodeStatement(setting)]), setting.signature);
}

export function encodeSetting(setting: ClusterSetting): Uint8Array {
  return Buffer.concat([encodeStatement(setting), setting.signature]);
}

function encodeStatement({ change, issuedAtMs, issuer }: Omit<ClusterSetting, 'signature'>): Uint8Array {
  const writer = new ByteWriter(192);
  writer.u8(VERSION);
  writer.u8(KINDS.indexOf(change.kind));
  writer.varint(issuedAtMs);
  writer.raw(issuer);
  if ('budget' in change)
    for (const limit of [change.budget.bytesPerSecond, change.budget.reads])
      writer.varint(limit >= Number.MAX_SAFE_INTEGER ? 0 : Math.max(1, Math.floor(limit)));
  if ('peer' in change) writer.text(change.peer);
  if (change.kind === 'ban') writer.text(change.reason);
  return writer.finish();
}

/** Throws for bytes that are no setting of this version. Does not verify the signature. */
export function decodeSetting(bytes: Uint8Array): ClusterSetting {
  const reader = new ByteReader(bytes, 'cluster setting');
  const kind = reader.u8() === VERSION ? KINDS[reader.u8()] : undefined;
  if (kind === undefined) throw reader.malformed('has an unknown version or kind');
  const head = { issuedAtMs: reader.varint(), issuer: reader.copy(32) };
  const setting = { change: readChange(reader, kind), ...head, signature: reader.copy(64) };
  reader.end();
  return setting;
}

function readChange(reader: ByteReader, kind: SettingChange['kind']): SettingChange {
  const limit = (): number => reader.varint() || Infinity;
  const line = (minBytes: number, maxBytes: number): string => {
    const text = reader.text();
    const isPrintable = Buffer.from(text).every((byte) => byte >= 0x20 && byte !== 0x7f);
    if (isPrintable && text.length >= minBytes && Buffer.byteLength(text) <= maxBytes) return text;
    throw reader.malformed(`has a text that is not one line of ${minBytes} to ${maxBytes} bytes`);
  };
  if (kind === 'budget' || kind === 'seederBudget')
    return { kind, budget: { bytesPerSecond: limit(), reads: limit() } };
  if (kind === 'ban') return { kind, peer: line(1, 128) as PeerId, reason: line(0, 255) };
  return kind === 'unban' ? { kind, peer: line(1, 128) as PeerId } : { kind };
}
