import { join } from "node:path";

// The packages are installed in the folders above the application.
export default { turbopack: { root: join(import.meta.dirname, "../../..") } };
