import { limits } from '@quarry/content';

/** The number in a name is its version. A message whose bytes change gets a new name. */
export const protocols = {
  hello: '/quarry/hello/2',
  knownMembers: '/quarry/members/known/2',
  presentMembers: '/quarry/members/present/1',
  findRecords: '/quarry/records/find/1',
  listRecords: '/quarry/records/list/1',
  manifest: '/quarry/manifest/1',
  descriptor: '/quarry/descriptor/1',
  haves: '/quarry/haves/1',
  exchangeHaves: '/quarry/haves/exchange/1',
  /**
   * The sender need not verify the piece first. So wrong data is forgiven once, and the piece is requested as
   * `checkedPiece`.
   */
  uncheckedPiece: '/quarry/piece/3',
  checkedPiece: '/quarry/piece/2',
  ask: '/quarry/ask/6',
  needs: '/quarry/needs/1',
  originBudget: '/quarry/budget/1',
  bulk: '/quarry/bulk/2',
  ticket: '/quarry/ticket/1',
  sealed: '/quarry/sealed/1',
  knownImages: '/quarry/images/known/1',
  hold: '/quarry/hold/1',
  steerHold: '/quarry/hold/steer/1',
  view: '/quarry/view/1',
  orders: '/quarry/orders/1',
  control: '/quarry/control/1',
  reader: '/quarry/reader/1',
} as const;

export const topics = {
  members: 'quarry/members/2',
  suspects: 'quarry/suspects/1',
  haves: 'quarry/haves/1',
  images: 'quarry/images/1',
  orders: 'quarry/orders/1',
} as const;

const PIECE_SET_BYTES = 1 + 32 + 2 + limits.maxPiecesPerPack * 3;

/**
 * All limits of the protocol. Decoders check them before they allocate memory. A test compares them with PROTOCOL.md.
 */
export const protocolLimits = {
  maxPeerIdBytes: 128,
  maxZoneBytes: 64,
  maxAddresses: 16,
  maxAddressBytes: 255,
  maxTtlMs: 3_600_000,
  /** Maximum number of members in the answer to a hello. */
  maxHints: 32,
  maxMemberBytes: 8192,
  maxHelloBytes: (192 * 1024) as number,
  maxKnownMembersBytes: (1024 * 1024) as number,
  /** Maximum number of peers in one question to a seeder whether they are connected to it. */
  maxPresentMembers: 1024,
  maxPresentBytes: (1024 * 8 + 8) as number,
  /** Maximum number of packs in one report. */
  maxHavesPacks: 256,
  maxWants: 1024,
  maxHavesBytes: (256 * (32 + PIECE_SET_BYTES) + 1024 * 8 + 64) as number,
  maxAskPacks: 128,
  /** Maximum number of distrusted peers in one ask. */
  maxDistrusts: 32,
  maxAskBytes: (128 * (32 + 2 * PIECE_SET_BYTES + 33) + 32 * 129 + 16) as number,
  maxGetHavesPacks: 256,
  /** Unwanted packs, and reports. */
  maxExchangeBytes: (256 * (32 + 32 + PIECE_SET_BYTES) + 32) as number,
  /** Maximum number of packs in a request for needs, and in its answer. */
  maxNeedsPacks: 1024,
  maxNeedsBytes: (1024 * (32 + 2 * PIECE_SET_BYTES) + 8) as number,
  maxRecords: 256,
  maxRecordsBytes: (256 * (limits.maxImageRecordBytes + 2) + 16) as number,
  maxRedirects: 8,
  /** Status, encoding and a piece of maximum size. */
  maxPieceAnswerBytes: (16 + limits.maxPieceBytes) as number,
  /** A piece of maximum size, or several smaller ones, with their name. The list of missing chunks is smaller. */
  maxAskAnswerBytes: (64 + limits.maxPieceBytes) as number,
  /** A request for a part of the origin budget, or its answer. */
  maxBudgetBytes: 96,
  /** Maximum duration of a lease, and of a promise. */
  maxBudgetMs: 600_000,
  /** Maximum number of addresses for bulk connections. */
  maxBulkPlaces: 4,
  maxBulkOfferBytes: 2048,
  /** Maximum number of images in one announcement. */
  maxImagesNews: 512,
  maxImagesBytes: (512 * (1 + 32 + 32) + 16) as number,
  maxKnownImagesBytes: (512 * (129 + 8 + 1 + 32 + 32) + 16) as number,
  /**
   * A record and a manifest. Enough for an image of 100 GB in any layout. It is in memory before the node decides
   * whether to accept it.
   */
  maxHoldBytes: (8 * 1024 * 1024) as number,
  /** Record, manifest and descriptors of a private image. Enough for 12 GB of chunks that no other image has. */
  maxSealedBytes: (8 * 1024 * 1024) as number,
  maxViewQueryBytes: 4096,
  maxViewBytes: (1024 * 1024) as number,
  /** Maximum size of the reason for a ban. */
  maxReasonBytes: 255,
  maxOrderBytes: 512,
  /** Maximum number of subjects with orders: the budget, and each peer that was ever banned in the whole cluster. */
  maxOrders: 1024,
  maxOrdersBytes: (1024 * 512 + 16) as number,
  /** A request of an operator to another member, or its answer. */
  maxControlBytes: 65_536,
  /** Maximum number of packs in one answer about the reader of an image: 64 GiB. */
  maxReaderPacks: 256,
} as const;
