/** Segment queries to the tracker. They use calls instead of the tracker stream, because the responses can be large. */
import type { PackId, PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { MAX_MEMBERS } from '../members/roster.ts';
import { packHoldingMessage } from './segment-messages.ts';
import type { PackHolding } from './segment-messages.ts';

export const HOLDINGS_CALL = 'segments.holdings';
export const AT_RISK_CALL = 'segments.atRisk';
export const MAX_QUERY_PACKS = 32;
export const MAX_RESPONSE_BYTES: number = 2 ** 24;

export interface HoldingsQuery {
  readonly packs: readonly PackId[];
}

export interface HostHoldings {
  readonly peer: PeerId;
  readonly holdings: readonly PackHolding[];
}

export interface HoldingsAnswer {
  readonly hosts: readonly HostHoldings[];
}

export interface AtRiskQuery {
  readonly minHolders: number;
}

export interface AtRiskAnswer {
  readonly segments: number;
  readonly needers: readonly PeerId[];
}

export const holdingsQuery: Message<HoldingsQuery> = pb.message<HoldingsQuery>('HoldingsQuery', {
  packs: [1, pb.repeated(pb.id<PackId>(), MAX_QUERY_PACKS)],
});
const hostHoldings = pb.message<HostHoldings>('HostHoldings', {
  peer: [1, pb.peerId],
  holdings: [2, pb.repeated(packHoldingMessage, MAX_QUERY_PACKS)],
});
export const holdingsAnswer: Message<HoldingsAnswer> = pb.message<HoldingsAnswer>('HoldingsAnswer', {
  hosts: [1, pb.repeated(hostHoldings, MAX_MEMBERS + 1)],
});
export const atRiskQuery: Message<AtRiskQuery> = pb.message<AtRiskQuery>('AtRiskQuery', {
  minHolders: [1, pb.uint(MAX_MEMBERS)],
});
export const atRiskAnswer: Message<AtRiskAnswer> = pb.message<AtRiskAnswer>('AtRiskAnswer', {
  segments: [1, pb.uint()],
  needers: [2, pb.repeated(pb.peerId, MAX_MEMBERS + 1)],
});
