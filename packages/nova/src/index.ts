/** The daemon's integration with nova-compute: base files, prepared disks and their diagnostics. See ../README.md. */
export { checkBaseFiles } from './doctor/check-base-files.ts';
export { checkClones } from './doctor/check-clones.ts';
export { checkDisks } from './doctor/check-disks.ts';
export { verifyBaseFiles, type SignedForms } from './doctor/verify-base-files.ts';
export { watchNovaUse, type NovaUse } from './doctor/watch-nova-use.ts';
export { findLazyInstances, removeOwnFiles } from './lazy-instances.ts';
export { createNovaDirectoryOperations } from './nova-directory-operations.ts';
export { createWriterClient } from './writer/writer-client.ts';
export type { DiskWriter } from './writer/disk-writer.ts';
export { createBaseDigests, type BaseDigests } from './prepare/base-digests.ts';
export { createLinkService } from './prepare/link-service.ts';
export type { PreparerObserver, PreparerSpace } from './prepare/preparer-deps.ts';
export { createPreparer } from './prepare/preparer.ts';
export { planMsFor } from './prepare/run-preparation.ts';
export { hasShelvedName } from './prepare/decide.ts';
export { FIXES, slowBecause } from './slow/causes.ts';
export { checkPersistentCauses, findPersistentCauses } from './doctor/persistent-causes.ts';
export { createUnshelveNotes, type UnshelveNotes } from './slow/unshelve-notes.ts';
