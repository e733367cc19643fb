// Load this with `--import` into a daemon that runs from source. It lowers the size limits, because an image that
// exceeds the real ones has hundreds of gigabytes.
import { limits } from '@quarry/content';

Object.assign(limits, { maxImageBytes: 16 * 2 ** 20, maxManifestExtents: 32 });
const { QUARRY_TEST_MEMORY_BYTES: memoryBytes } = process.env;
if (memoryBytes !== undefined) process.constrainedMemory = () => Number(memoryBytes);
