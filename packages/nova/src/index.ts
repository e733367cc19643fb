/**
 * nova: all that knows the files and the API of nova-compute. This entry is the part that runs in the daemon.
 *   prepare/   plans the base file and the disk that replace Nova's download, and fetches them. Start at `preparer.ts`
 *   writer/    the process of Nova's user that writes them, and its client. Start at `writer.ts`
 *   slow/      finds the cause of each unshelve that was slow. Start at `decide-cause.ts`
 *   doctor/    explains why a host cannot prepare disks, and compares base files with their images
 *
 *   peers ══ changed chunks ══▶ node ──▶ writer ──▶ base file of the snapshot, in place of Nova's download
 *                                ▲          └─────▶ UUID/disk, an overlay on the base image
 *                    base image in _base
 *
 * The node hashes the file of the base image unless it knows its digests (`prepare/base-digests.ts`), and begins to
 * fetch meanwhile (`prepare/fetch-early.ts`). It sends the writer descriptors of the cache's files, with the ranges of
 * the changed clusters (`writer/disk-messages.ts`). The writer clones or copies them into the disk.
 *
 * If no host has a chunk, the node fills Glance's file, which has the same chunks in another order
 * (`prepare/glance-fallback.ts`). The snapshot's base file is lazy if the host can have lazy files and the cache has
 * room for the changes, and whole if not. docs/design.md has the rules that all of this must keep.
 */
export { checkBaseFiles } from './doctor/check-base-files.ts';
export { checkClones } from './doctor/check-clones.ts';
export { checkDisks } from './doctor/check-disks.ts';
export { verifyBaseFiles, type SignedForms } from './doctor/verify-base-files.ts';
export { watchNovaUse, type NovaUse } from './doctor/watch-nova-use.ts';
export { findLazyInstances, removeOwnFiles } from './lazy-instances.ts';
export { createNovaFileNames } from './nova-file-names.ts';
export { createWriterClient } from './writer/writer-client.ts';
export type { DiskWriter } from './writer/disk-writer.ts';
export { createBaseDigests, type BaseDigests } from './prepare/base-digests.ts';
export { createLinkService } from './prepare/link-service.ts';
export type { PreparerObserver, PreparerSpace } from './prepare/preparer-deps.ts';
export { createPreparer } from './prepare/preparer.ts';
export { planMsFor } from './prepare/run-preparation.ts';
export { hasShelvedName } from './prepare/decide.ts';
export { FIXES, slowBecause } from './slow/causes.ts';
export { checkLastingCauses, findLastingCauses } from './doctor/lasting-causes.ts';
export { createUnshelveNotes, type UnshelveNotes } from './slow/unshelve-notes.ts';
