// A thread that writes snapshots. It parses the tables of users' files, and hashes them.
import { parentPort } from 'node:worker_threads';
import { serveJobs } from '@quarry/runtime';
import { createSnapshotWriter } from './snapshot-writer.ts';
import type { SnapshotJob } from './snapshot-writer.ts';

export type SnapshotTask = { readonly sources: Uint32Array; readonly sent: Uint8Array<ArrayBuffer> } | 'finish';

serveJobs(parentPort, (job: SnapshotJob) => {
  const writer = createSnapshotWriter(job);
  return (task: SnapshotTask) => {
    if (task === 'finish') return writer.finish();
    writer.write(task.sources, task.sent);
    task.sent.buffer.transfer(0); // the garbage collector would wait for dozens of megabytes
  };
});
