// Worker thread for `createImageHasher`. Responds to each task with the transferred buffer or the list of corrupt
// parts, and to 'finish' with the hash.
import { createHash } from 'node:crypto';
import { parentPort } from 'node:worker_threads';
import { serveJobs } from '@quarry/runtime';
import { hashParts, type HashTask } from './hash-tasks.ts';

serveJobs(parentPort, (algorithm: string) => {
  const hash = createHash(algorithm);
  return (task: HashTask | 'finish') => {
    if (task === 'finish') return hash.digest('hex');
    if ('parts' in task) return hashParts(hash, task.parts);
    hash.update(new Uint8Array(task.bytes, 0, task.length));
    return task.bytes;
  };
});
