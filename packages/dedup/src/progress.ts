/** How much of its input a scan or compaction has read so far. */
interface Progress {
  readonly step: 'scanning' | 'converting' | 'compacting';
  readonly image?: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface Progressing {
  readonly onProgress?: ((progress: Progress) => void) | undefined;
}
