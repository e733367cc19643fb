// A thread of createImageHasher. Returns the buffer of each HashTask, and the digest after 'finish'.
import { createHash } from 'node:crypto';
import { parentPort } from 'node:worker_threads';
import { serveJobs } from '@quarry/runtime';
import { hashZeros, type HashTask } from './hash-tasks.ts';

serveJobs(parentPort, (algorithm: string) => {
  const hash = createHash(algorithm);
  return (task: HashTask | 'finish') => {
    if (task === 'finish') return hash.digest('hex');
    if ('zeros' in task) return hashZeros(hash, task.zeros);
    hash.update(new Uint8Array(task.bytes, 0, task.length));
    return task.bytes;
  };
});
