/** Entry point for CLI commands. It avoids loading the modules that only the daemon needs. */
export { provideBaseDirectory } from './base-directory.ts';
export { baseFileFindings, type BaseFileVerdict } from './doctor/base-file-findings.ts';
export { createNovaApi, findNovaUrl, type NovaApi } from './nova-api.ts';
export { findNovaProcesses, type NovaProcess } from './nova-process.ts';
export { openBaseFile } from './open-base-file.ts';
export { findUnsupportedFileSystem, parseNovaConfig } from './writer/nova-config.ts';
export { createWriterClient } from './writer/writer-client.ts';
export { isDirectoryOfNova } from './writer/running-nova.ts';
export { parseNovaSettings } from './oslo-config.ts';
export { PLUG_IN_SETTINGS, routeOf, type NovaRoute } from './nova-route.ts';
export { readFilesOfProcess, readNovaFiles, type NovaFiles } from './nova-settings.ts';
export { createDiskGuard } from './prepare/disk-guard.ts';
export { isOnOtherHost } from './unshelve-obstacle.ts';
export { fingerprintOfRawImage, type DiskFingerprint } from './prepare/disk-fingerprint.ts';
