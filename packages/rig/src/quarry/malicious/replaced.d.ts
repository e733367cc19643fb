/** Type declarations for the replaced modules. tools/bundle.ts resolves these module names. */
declare module 'replaced:packages/transfer/src/thread/read-block.ts' {
  interface OutgoingBlock {
    readonly buffer: Uint8Array;
    readonly wireBytes: number;
    readonly plainBytes: number;
  }
  export const absentBlock: (chunkCount: number) => OutgoingBlock;
  export const readBlock: (...given: readonly unknown[]) => OutgoingBlock | Promise<void> | undefined;
}

declare module 'replaced:packages/transfer/src/thread/send-response.ts' {
  interface Answer {
    readonly stream: { readonly destroyed: boolean };
    wake: () => void;
  }
  export const sendResponse: (deps: unknown, answer: Answer) => Promise<void>;
}

declare module 'replaced:packages/tracker/src/segments/segment-sets.ts' {
  import type { ChunkSet } from '@quarry/content';

  export const holdingOf: (pack: string, present: ChunkSet | undefined) => unknown;
  export const chunksIn: (set: ChunkSet | undefined, segment: number) => number[];
}
