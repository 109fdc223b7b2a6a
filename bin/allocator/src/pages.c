// Tells compaction which blocks to move. mimalloc's own mi_unsafe_heap_page_is_under_utilized ignores the pages that no
// thread owns, which are most pages of a loaded dataset.

#include <mimalloc.h>
#include <mimalloc/internal.h>

// Whether more than an eighth of the page at `address` is free. mimalloc does not reuse a fuller page that no thread
// owns, so a higher threshold would move blocks in circles.
bool almandine_is_on_sparse_page(const void* address) {
  const mi_page_t* page = _mi_safe_ptr_page(address);
  if (page == NULL) {
    return false;
  }
  const size_t block_size = mi_page_block_size(page);
  // The caller's block keeps the page alive. Another thread may change the count, which only makes the answer stale.
  if (block_size > MI_LARGE_MAX_OBJ_SIZE || mi_page_is_mostly_used(page)) {
    return false;
  }
  // This thread's next block of that size would be on the same page.
  return page != mi_page_queue(mi_theap_get_default(), block_size)->first;
}
