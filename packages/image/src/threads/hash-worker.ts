// A thread of createImageHasher. Returns the buffer or the damaged parts of each task, and the hash after 'finish'.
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
