// Opens a cache, prints a line, and holds the cache open until standard input closes. The only argument is the cache
// directory.
import { silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';

const [directory = ''] = process.argv.slice(2);
const cache = await createDiskCache({ clock: systemClock, logger: silentLogger }, { directory });
console.log('open');
process.stdin.resume().on('end', () => void cache.close());
