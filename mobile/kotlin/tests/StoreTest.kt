package dev.thermocline.mobile

import org.junit.jupiter.api.io.TempDir
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Path
import java.time.Duration
import kotlin.test.AfterTest
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertContentEquals
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertFalse
import kotlin.test.assertNull
import kotlin.test.assertTrue

/** scripts/mobile-kotlin starts the cluster. Each test has a prefix of its own. */
class StoreTest {
    @TempDir
    lateinit var directory: Path

    private val remote = Remote(listOf(System.getenv("MOBILE_TEST_ENDPOINT")))
    private val opened = mutableListOf<AutoCloseable>(remote)

    @AfterTest
    fun close() = opened.forEach { it.close() }

    private fun open(device: String, policy: Policy? = null, maxBytes: ULong? = null) =
        Store("$directory/$device.db", "${directory.fileName}/", policy, maxBytes).also(opened::add)

    private fun inCluster(key: String) = open("reader").use {
        it.sync(remote)
        it[key]
    }

    /** Returns a phone that has changed "list" from tea to milk, while the cluster's value became rice. */
    private fun conflicted(policy: Policy?): Store {
        val laptop = open("laptop")
        val phone = open("phone", policy)
        laptop["list"] = "tea"
        laptop.sync(remote)
        phone.sync(remote)
        phone["list"] = "milk"
        laptop["list"] = "rice"
        laptop.sync(remote)
        return phone
    }

    @Test
    fun `an offline write survives a restart and syncs later`() {
        val before = open("phone")
        val id = before.deviceId()
        before["list"] = "thé 🍵"
        ServerSocket(0, 1, InetAddress.getByName("127.0.0.1")).use { silent ->
            Remote(listOf("127.0.0.1:${silent.localPort}"), timeout = Duration.ofMillis(200)).use {
                assertFailsWith<StoreException.Offline> { before.sync(it) }
            }
        }
        before.close()
        assertNull(inCluster("list"))

        val phone = open("phone")
        assertEquals(id, phone.deviceId())
        assertEquals(1uL, phone.statistics().queued)
        assertEquals(1uL, phone.sync(remote).pushed)
        assertEquals("thé 🍵", inCluster("list"))
    }

    @Test
    fun `the server wins by default and the log keeps the losing write`() {
        val phone = conflicted(null)
        assertEquals(1uL, phone.sync(remote).conflicts)
        assertEquals("rice", phone["list"])
        val logged = phone.conflicts().single()
        assertEquals(Outcome.SERVER_WON, logged.outcome)
        assertEquals("milk", logged.local?.decodeToString())
        assertTrue(phone.dismiss(logged.id))
        assertEquals(emptyList(), phone.conflicts())
    }

    @Test
    fun `the client can win`() {
        conflicted(Policy.ClientWins).sync(remote)
        assertEquals("milk", inCluster("list"))
    }

    @Test
    fun `a merger gets the base and both sides`() {
        val phone = conflicted(Policy.merge { it.base!! + it.local!! + it.server!! })
        phone.sync(remote)
        assertEquals(Outcome.MERGED, phone.conflicts().single().outcome)
        assertEquals("teamilkrice", inCluster("list"))
    }

    @Test
    fun `a merger that throws leaves its write queued`() {
        for (thrown in listOf(IllegalStateException("not now"), MergeException.Failed("not now"), Error("not now"))) {
            open("phone").use { it.sync(remote) }
            val phone = conflicted(Policy.merge { throw thrown })
            assertContains(assertFailsWith<StoreException.MergeFailed> { phone.sync(remote) }.toString(), "not now")
            assertEquals("milk", phone["list"])
            assertEquals("rice", inCluster("list"))
            opened.filterIsInstance<Store>().forEach { it.close() }
        }
    }

    @Test
    fun `binary keys are written and scanned in pages`() {
        val phone = open("phone")
        val keys = List(3) { byteArrayOf(0, -1, it.toByte()) }
        phone.write(keys.map { Change(it, it) })
        assertContentEquals(keys[1], phone.scan(after = keys[0], limit = 1u).single().value)
        assertFalse(phone.compareAndSwap(keys[0], keys[1], null))
        assertTrue(phone.compareAndSwap(keys[0], keys[0], null))
        phone.delete(keys[1])
        phone.put(keys[2], byteArrayOf())
        assertContentEquals(byteArrayOf(), phone.scan().single().value)
    }

    @Test
    fun `the size cap evicts synced values and refuses large writes`() {
        val photo = "x".repeat(10_000)
        open("laptop").apply { set("photo", photo) }.sync(remote)
        val phone = open("phone", maxBytes = 1_000u)
        phone.sync(remote)
        assertFailsWith<StoreException.Evicted> { phone["photo"] }
        assertEquals(photo, phone.fetch("photo".encodeToByteArray(), remote)?.decodeToString())
        assertFailsWith<StoreException.Full> { phone["other"] = photo }
    }

    @Test
    fun `misuse throws`() {
        assertFailsWith<StoreException.InvalidArgument> { Remote(emptyList()) }
        assertFailsWith<StoreException.InvalidArgument> { Remote(listOf("127.0.0.1:7400"), user = "ada") }
        val phone = open("phone")
        assertFailsWith<StoreException.Local> { open("phone") }
        phone.close()
        assertFailsWith<IllegalStateException> { phone["list"] }
    }
}
