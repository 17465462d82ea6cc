// Overloads for UTF-8 text and lambdas, which UniFFI does not generate.
package dev.thermocline.mobile

/** Opens a store whose prefix is text. */
fun Store(path: String, prefix: String, onConflict: Policy? = null, maxBytes: ULong? = null): Store =
    Store(path, prefix.utf8(), onConflict, maxBytes)

/** Reads text. Throws [CharacterCodingException] if the value is not UTF-8. */
operator fun Store.get(key: String): String? = get(key.utf8())?.decodeToString(throwOnInvalidSequence = true)

/** Queues a put of text, or a delete if [value] is null. */
operator fun Store.set(key: String, value: String?) = write(listOf(Change(key.utf8(), value?.utf8())))

/** A [Policy.Merge] that calls [resolve]. */
fun Policy.Companion.merge(resolve: (Conflict) -> ByteArray?): Policy = Policy.Merge(
    object : Merger {
        override fun merge(conflict: Conflict) = resolve(conflict)
    },
)

private fun String.utf8() = encodeToByteArray(throwOnInvalidSequence = true)
