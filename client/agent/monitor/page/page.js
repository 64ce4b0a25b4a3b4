/* page.js: polls status.json and renders it as the status page.
 *
 * The page computes no verdict of its own. It composes its sentences from the codes in the
 * document, and shows the document's English message for a code that it does not know. Text reaches
 * the page only through textContent, so a name from the cluster can never become markup.
 *
 * If the monitor does not respond, or says that its snapshot is stale, the verdict and the state of
 * each node become "unknown", and a notice says how old the remaining figures are. */
"use strict";

const POLL_MS = 2000;
const TIMEOUT_MS = 8000; // for one request
const SILENCE_MS = 15000; // without a response for this long, the data is not current
const SAMPLE_MS = 10000; // the shortest time between two samples of the history
const CARDS_MAX = 9; // a cluster with more nodes gets small tiles instead of cards
const PROBLEMS_MAX = 4; // problems, and warnings, that are listed next to the verdict

/* --- Text ------------------------------------------------------------------------------------- */

const LANGUAGES = ["en", "vi"];

/* Each entry has one string per language. {name} is a placeholder. In "one|other", the value of
 * {n} selects the form. */
const TEXT = {
  "cluster": ["Cluster {id} · epoch {epoch} · {partitions} partitions · {replicas} replicas",
    "Cụm {id} · epoch {epoch} · {partitions} phân vùng · {replicas} bản sao"],
  "updated": ["Updated at {time}", "Cập nhật lúc {time}"],
  "theme.dark": ["Dark", "Nền tối"],
  "theme.light": ["Light", "Nền sáng"],
  "seconds": ["{n} s", "{n} giây"],
  "minutes": ["{n} min", "{n} phút"],
  "hours": ["{n} h", "{n} giờ"],
  "days": ["{n} day|{n} days", "{n} ngày"],

  "stale.silent": ["The monitor does not respond", "Mất kết nối với trình giám sát"],
  "stale.old": ["This data is stale", "Dữ liệu này đã cũ"],
  "stale.age": ["The figures below are from {time}, {age} ago.",
    "Số liệu bên dưới được ghi nhận lúc {time}, cách đây {age}."],
  "stale.next": ["Check that kho monitor is running, or query the cluster directly.",
    "Hãy kiểm tra kho monitor có đang chạy không, hoặc truy vấn trực tiếp cụm."],

  "health.healthy": ["Healthy", "Ổn định"],
  "health.degraded": ["Degraded", "Suy giảm"],
  "health.unavailable": ["Unavailable", "Gián đoạn"],
  "health.unknown": ["Unknown", "Chưa rõ"],
  "summary.available": ["All records are readable and writable.",
    "Mọi bản ghi đều đọc và ghi được."],
  "summary.both": ["{share} of records cannot be read or written.",
    "{share} số bản ghi không đọc và không ghi được."],
  "summary.unreadable": ["{share} of records cannot be read.",
    "{share} số bản ghi không đọc được."],
  "summary.damaged": ["{share} of records may be unreadable: no intact replica responds.",
    "{share} số bản ghi có thể không đọc được: không có bản sao nguyên vẹn nào phản hồi."],
  "summary.unwritable": ["{share} of records cannot be written.",
    "{share} số bản ghi không ghi được."],
  "summary.none": ["Records cannot be read or written.", "Không thể đọc hay ghi bản ghi."],
  "summary.waiting": ["Waiting for the first check of the cluster.",
    "Đang chờ lần kiểm tra cụm đầu tiên."],
  "summary.stale": ["The cluster's current state is not known.",
    "Không xác định được trạng thái hiện tại của cụm."],
  "copies.all": ["Every record has all its copies.", "Mọi bản ghi đều có đủ bản sao."],
  "copies.short": ["{share} of records are short of copies; some have only {min} of {wanted}.",
    "{share} số bản ghi thiếu bản sao; có bản ghi chỉ còn {min}/{wanted} bản."],
  "margin.nodes": ["The cluster can lose any one node.|The cluster can lose any {n} nodes.",
    "Cụm vẫn hoạt động nếu mất {n} nút bất kỳ."],
  "margin.zones": ["The cluster can lose any one zone.|The cluster can lose any {n} zones.",
    "Cụm vẫn hoạt động nếu mất trọn {n} vùng bất kỳ."],
  "margin.critical": ["One more failure in zone {zones} can make some records unavailable.",
    "Thêm một sự cố ở vùng {zones} có thể làm gián đoạn một phần dữ liệu."],
  "margin.none": ["One more failure can make some records unavailable.",
    "Thêm một sự cố nữa có thể làm gián đoạn một phần dữ liệu."],
  "rebalancing": ["A rebalance is in progress.", "Cụm đang tái cân bằng dữ liệu."],
  "more": ["{n} more is listed by kho status.|{n} more are listed by kho status.",
    "Xem thêm {n} mục bằng lệnh kho status."],
  "since": ["since {time}", "từ {time}"],

  "cause.ECONNREFUSED": ["connection refused", "kết nối bị từ chối"],
  "cause.ECONNRESET": ["connection reset", "kết nối bị ngắt"],
  "cause.ETIMEDOUT": ["timed out", "quá thời gian chờ"],
  "cause.EDEADLINE": ["no response in time", "không phản hồi kịp"],
  "cause.EUNAVAILABLE": ["too few replicas respond", "không đủ bản sao phản hồi"],
  "cause.EINDOUBT": ["too few replicas confirmed the write", "không đủ bản sao xác nhận đã ghi"],
  "cause.ENOSPACE": ["no disk space", "hết dung lượng đĩa"],
  "cause.EHOSTUNREACH": ["no route to the host", "không tới được máy chủ"],
  "cause.EPLAINTEXT": ["a certificate is required", "cần có chứng thư số"],
  "cause.ECERTEXPIRED": ["the monitor's certificate has expired",
    "chứng thư số của trình giám sát đã hết hạn"],
  "cause.ECERTREVOKED": ["the monitor's certificate is revoked",
    "chứng thư số của trình giám sát đã bị thu hồi"],
  "cause.ENODEEXPIRED": ["its certificate has expired", "chứng thư số của nút đã hết hạn"],
  "cause.ENETUNREACH": ["network unreachable", "không tới được mạng"],

  "problem.node_down": ["{node} is down", "Nút {node} mất liên lạc"],
  "problem.node_wiped": ["{node} runs on a new data directory",
    "Nút {node} đang chạy trên thư mục dữ liệu mới"],
  "problem.node_moved": ["{node} has moved to another address", "Nút {node} đã đổi địa chỉ"],
  "problem.node_error": ["{node} responds with an error", "Nút {node} trả về lỗi"],
  "problem.map_conflict": ["{node} has a conflicting cluster map",
    "Nút {node} giữ sơ đồ cụm bị xung đột"],
  "problem.disk_stalled": ["The disk of {node} does not respond", "Ổ đĩa của nút {node} bị treo"],
  "problem.suspect": ["{node} may have lost its last writes",
    "Nút {node} có thể đã mất các lần ghi cuối"],
  "problem.read_only": ["{node} is read-only because a disk write failed",
    "Nút {node} chỉ còn đọc được do lỗi ghi đĩa"],
  "problem.damaged": ["{node} has damaged data", "Nút {node} có dữ liệu bị hỏng"],
  "problem.audit_full": ["{node} cannot write its audit log and refuses requests",
    "Nút {node} không ghi được nhật ký kiểm toán nên từ chối yêu cầu"],
  "problem.disk_full": ["The disk of {node} is full", "Ổ đĩa của nút {node} đã đầy"],
  "problem.memory_full": ["{node} is out of memory and refuses new keys",
    "Nút {node} hết bộ nhớ nên từ chối khóa mới"],
  "problem.disk_low": ["{node} is low on disk space and refuses writes",
    "Nút {node} sắp đầy đĩa nên từ chối ghi"],
  "problem.writes_stalled": ["Writes on {node} are stalled", "Việc ghi trên nút {node} bị nghẽn"],
  "problem.connections_full": ["{node} refuses new connections", "Nút {node} từ chối kết nối mới"],
  "problem.map_outdated": ["{node} has an outdated cluster map",
    "Nút {node} đang dùng sơ đồ cụm cũ"],
  "problem.clock_behind": ["The clock of {node} is behind", "Đồng hồ của nút {node} chạy chậm"],
  "problem.clock_ahead": ["The clock of {node} is ahead", "Đồng hồ của nút {node} chạy nhanh"],
  "problem.probe_failed": ["A test write or read failed", "Phép thử ghi và đọc thất bại"],
  "problem.rebalance_blocked": ["The rebalance is blocked", "Việc tái cân bằng đang bị chặn"],
  "problem.no_response": ["No node responds", "Không nút nào phản hồi"],

  "warning.zones_shared": ["Some partitions have two replicas in one zone.",
    "Một số phân vùng có hai bản sao nằm cùng một vùng."],
  "warning.zones_unequal": ["The zones are unequal, so {node} holds more than its share.",
    "Các vùng không đều nhau nên nút {node} phải chứa nhiều dữ liệu hơn."],
  "warning.versions_mixed": ["The nodes run different versions.",
    "Các nút đang chạy phiên bản khác nhau."],
  "warning.replicas_differ": ["Some replicas differ, and no repair daemon is working.",
    "Một số bản sao lệch nhau và dịch vụ sửa chữa không hoạt động."],
  "warning.scrub_overdue": ["The scrub of {node} is overdue.",
    "Nút {node} đã quá hạn rà soát dữ liệu."],
  "warning.uring_refused": ["{node} is slower, because its kernel refuses io_uring. Its log has the remedy.",
    "{node} chạy chậm hơn vì nhân hệ điều hành từ chối io_uring. Nhật ký của nút nêu cách khắc phục."],
  "warning.certificate_rejected": ["{node} has rejected its new certificate files.",
    "Nút {node} không chấp nhận các tệp chứng thư số mới."],
  "warning.certificate_expiring": ["The certificate of {principal} expires on {date}.",
    "Chứng thư số của {principal} hết hạn ngày {date}."],
  "warning.signer_expiring": ["The cluster map was signed with a certificate valid until {date}.",
    "Sơ đồ cụm được ký bằng chứng thư số có hạn đến ngày {date}."],
  "warning.grant_ending": ["The grant of {service} on {collection} ends on {date}.",
    "Quyền của {service} trên {collection} hết hạn ngày {date}."],
  "warning.quota_filling": ["Collection {collection} uses {share} of its quota.",
    "Bộ dữ liệu {collection} đã dùng {share} hạn mức."],
  "warning.probe_denied": ["The test write was not allowed.", "Phép ghi thử bị từ chối quyền."],
  "warning.audit_backlog": ["{node} has a large backlog of audit entries.",
    "Nút {node} tồn đọng nhiều nhật ký kiểm toán chưa thu thập."],
  "warning.no_auditor": ["No auditor is listed, so old audit entries are dropped.",
    "Chưa đăng ký kiểm toán viên nên nhật ký kiểm toán cũ sẽ bị xóa."],
  "warning.erasure_overdue": ["{node} has not completed an erasure within 72 hours.",
    "Nút {node} chưa xóa vĩnh viễn xong dữ liệu sau 72 giờ."],
  "warning.directory_lost": ["An old data directory of {node} has not been erased.",
    "Thư mục dữ liệu cũ của nút {node} chưa được xóa vĩnh viễn."],
  "warning.key_rotating": ["{node} still needs an old master key.",
    "Nút {node} vẫn cần khóa chủ cũ."],
  "warning.other_nodes": ["The same applies to {n} more node.|The same applies to {n} more nodes.",
    "Còn {n} nút khác cũng như vậy."],
  "warning.others": ["{n} more will follow soon.", "Còn {n} trường hợp khác sắp hết hạn."],

  "next": ["Next:", "Việc cần làm:"],
  "next.estimate": ["(about {duration})", "(khoảng {duration})"],
  "next.start_or_replace": [
    "Start node {node}. If it is lost, replace it with an empty node.",
    "Khởi động nút {node}. Nếu nút đã hỏng hẳn, hãy thay bằng một nút trống."],
  "next.start_or_remove": [
    "Start node {node}. It holds no partitions, so you can also remove it.",
    "Khởi động nút {node}. Nút không còn giữ phân vùng nào nên cũng có thể gỡ nút."],
  "next.start_authority": [
    "Start node {node}. It is the map authority. Only if it is permanently lost, see 'The map" +
      " authority is lost' in the runbook.",
    "Khởi động nút {node}. Đây là nút quản lý sơ đồ. Chỉ khi nút đã hỏng hẳn mới làm theo mục" +
      " 'The map authority is lost' trong sổ tay vận hành."],
  "next.start_all": [
    "Start node {node} and any other node that is down. If they are permanently lost, see " +
      "'kho repair exits with code 5' in the runbook.",
    "Khởi động nút {node} và các nút mất liên lạc khác. Nếu chúng đã hỏng hẳn, làm theo mục " +
      "'kho repair exits with code 5' trong sổ tay vận hành."],
  "next.restart_or_replace": [
    "Node {node} does not respond in time. Check it and its network, or restart it. If it is " +
      "lost, replace it with an empty node.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Nếu nút" +
      " đã hỏng hẳn, hãy thay bằng một nút trống."],
  "next.restart_or_remove": [
    "Node {node} does not respond in time. Check it and its network, or restart it. It holds " +
      "no partitions, so you can also remove it.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Nút " +
      "không còn giữ phân vùng nào nên cũng có thể gỡ nút."],
  "next.restart_authority": [
    "Node {node} does not respond in time. Check it and its network, or restart it. It is the" +
      " map authority. Only if it is permanently lost, see 'The map authority is lost' in the " +
      "runbook.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Đây là " +
      "nút quản lý sơ đồ. Chỉ khi nút đã hỏng hẳn mới làm theo mục 'The map authority is lost' " +
      "trong sổ tay vận hành."],
  "next.restart_all": [
    "Check or restart node {node} and any other node that is down. If they are permanently " +
      "lost, see 'kho repair exits with code 5' in the runbook.",
    "Kiểm tra hoặc khởi động lại nút {node} và các nút mất liên lạc khác. Nếu chúng đã hỏng " +
      "hẳn, làm theo mục 'kho repair exits with code 5' trong sổ tay vận hành."],
  "next.start_local": [
    "Start node {node} of the local cluster.",
    "Khởi động nút {node} của cụm cục bộ."],
  "next.other_cluster": [
    "The nodes at these addresses belong to another cluster. If the cluster was recreated, " +
      "restart this command, or reload the monitor, to adopt it.",
    "Các nút ở những địa chỉ này thuộc một cụm khác. Nếu cụm đã được tạo lại, hãy khởi động " +
      "lại hoặc nạp lại trình giám sát để chuyển sang cụm mới."],
  "next.repair_node": [
    "Repair node {node}. If the repair exits with code 5, data may be lost: see 'kho repair " +
      "exits with code 5' in the runbook, and run 'kho repair --accept-loss'.",
    "Sửa chữa nút {node}. Nếu lệnh kết thúc với mã 5, dữ liệu có thể đã mất: xem mục 'kho " +
      "repair exits with code 5' trong sổ tay vận hành rồi chạy 'kho repair --accept-loss'."],
  "next.repair_map": [
    "Run a repair to give node {node} the current map.",
    "Chạy sửa chữa để gửi sơ đồ cụm hiện hành tới nút {node}."],
  "next.set_addresses": [
    "Record the new addresses in the map.",
    "Cập nhật các địa chỉ mới vào sơ đồ cụm."],
  "next.set_address": [
    "Record the new address of node {node} in the map.",
    "Cập nhật địa chỉ mới của nút {node}."],
  "next.readmit": [
    "If node {node} was reinitialised, readmit it, and then run 'kho repair'.",
    "Nếu nút {node} đã được khởi tạo lại, hãy nhận lại nút rồi chạy 'kho repair'."],
  "next.check_node": [
    "Check the address and the log of node {node}.",
    "Kiểm tra địa chỉ và nhật ký của nút {node}."],
  "next.check_nodes": [
    "Check that the nodes are running, and that this machine can reach them.",
    "Kiểm tra các nút có đang chạy và máy này có kết nối được tới chúng không."],
  "next.read_logs": [
    "Read the logs of the nodes, and check their disks and network.",
    "Xem nhật ký của các nút, kiểm tra ổ đĩa và mạng."],
  "next.explain_rebalance": [
    "Find out what blocks the rebalance.",
    "Tìm nguyên nhân khiến việc tái cân bằng bị chặn."],
  "next.finish_rebalance": [
    "Unless another command is running the rebalance, finish it.",
    "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong."],
  "next.finish_rebalance_etcd": [
    "Unless another command is running the rebalance, finish it (this needs the etcd " +
      "options).",
    "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong (cần các tùy chọn " +
      "etcd)."],
  "next.await_rebalance": [
    "Wait for the rebalance to finish.",
    "Chờ tái cân bằng hoàn tất."],
  "next.repair_differences": [
    "Unless writes in flight explain the differences, repair them.",
    "Nếu chênh lệch không phải do dữ liệu đang được ghi, hãy chạy sửa chữa."],
  "next.add_zone": [
    "Add a node in another zone, or correct the zone of a node.",
    "Thêm nút ở một vùng khác, hoặc sửa lại vùng của một nút."],
  "next.spread_replicas": [
    "Spread the replicas over the zones.",
    "Phân bố lại bản sao ra các vùng."],
  "next.grow_zone": [
    "Add a node to the zone of node {node}.",
    "Thêm nút vào vùng của nút {node}."],
  "next.finish_upgrade": [
    "Finish the upgrade, one node at a time.",
    "Nâng cấp nốt các nút còn lại, lần lượt từng nút."],
  "next.check_scrub": [
    "Check the option --scrub-days of node {node}.",
    "Kiểm tra tùy chọn --scrub-days của nút {node}."],
  "next.check_certificate": [
    "The nodes refuse this client. Check its certificate, which --certs names.",
    "Các nút từ chối máy khách này. Kiểm tra chứng thư số trong tùy chọn --certs."],
  "next.check_node_certificate": [
    "Check the certificate files and the log of node {node}.",
    "Kiểm tra các tệp chứng thư số và nhật ký của nút {node}."],
  "next.check_ca": [
    "This client does not trust the nodes' CA. Check that --certs names a certificate of this cluster, and that its ca.pem is up to date.",
    "Máy khách này không tin cậy CA của các nút. Kiểm tra rằng --certs trỏ tới chứng thư số của cụm này và ca.pem đã được cập nhật."],
  "next.check_node_certificates": [
    "Check that each node runs with --certs, and has a valid certificate for its own name.",
    "Kiểm tra rằng mỗi nút chạy với --certs và có chứng thư số hợp lệ mang tên của nút đó."],
  "next.sign_unsigned": [
    "The map has no valid signature. Sign it with an admin's certificate.",
    "Sơ đồ cụm không có chữ ký hợp lệ. Hãy ký bằng chứng thư số quản trị."],
  "next.renew_certificate": [
    "Renew the certificate, and install it. No restart is needed.",
    "Gia hạn rồi cài đặt chứng thư số. Không cần khởi động lại."],
  "next.sign_map": [
    "Sign the map with an admin's certificate that lasts longer.",
    "Ký lại sơ đồ cụm bằng chứng thư số quản trị có hạn dài hơn."],
  "next.extend_grant": [
    "If the service still needs the grant, add it again with a later end.",
    "Nếu dịch vụ vẫn cần quyền này, hãy cấp lại với thời hạn dài hơn."],
  "next.raise_quota": ["Raise the quota, or delete records.", "Tăng hạn mức hoặc xóa bớt bản ghi."],
  "next.check_collector": [
    "Check that 'kho audit collect' runs for each listed auditor.",
    "Kiểm tra rằng 'kho audit collect' đang chạy cho từng kiểm toán viên đã đăng ký."],
  "next.add_auditor": [
    "Run 'kho audit collect' with an auditor's certificate, and list that auditor.",
    "Chạy 'kho audit collect' bằng chứng thư số của kiểm toán viên, rồi đăng ký kiểm toán viên đó."],
  "next.check_erasure": [
    "Check the free disk space, the option --compact-rate and the log of node {node}.",
    "Kiểm tra dung lượng đĩa trống, tùy chọn --compact-rate và nhật ký của nút {node}."],
  "next.destroy_directory": [
    "Destroy or wipe the old disk, and then declare that you have.",
    "Tiêu hủy hoặc xóa sạch ổ đĩa cũ, rồi xác nhận việc đó."],
  "next.keep_old_key": [
    "Keep the old master key on node {node} until no file needs it.",
    "Giữ khóa chủ cũ trên nút {node} cho đến khi không còn tệp nào cần đến."],
  "next.allow_probe": [
    "Run 'kho status' once as an admin, which creates kho.health. An auditor may not write it, and should give --no-probe.",
    "Chạy 'kho status' một lần với quyền quản trị để tạo kho.health. Kiểm toán viên không được ghi vào đó nên cần dùng --no-probe."],
  "next.disk_stalled": ["Check the disk and the kernel log of {node}.",
    "Kiểm tra ổ đĩa và nhật ký kernel của nút {node}."],
  "next.read_only": ["Check the disk of {node}, then restart or replace the node.",
    "Kiểm tra ổ đĩa của nút {node}, rồi khởi động lại hoặc thay nút."],
  "next.audit_full": [
    "Check the disk of {node}, and run 'kho audit collect' for each listed auditor, or raise" +
      " --audit-max.",
    "Kiểm tra ổ đĩa của nút {node}, chạy 'kho audit collect' cho từng kiểm toán viên đã đăng ký," +
      " hoặc tăng --audit-max."],
  "next.disk_full": ["Enlarge the file system of {node}, or remove files that are not kho's.",
    "Mở rộng ổ đĩa của nút {node}, hoặc xóa các tệp không thuộc kho."],
  "next.memory_full": ["Raise --memory on {node}, and restart it.",
    "Tăng --memory rồi khởi động lại nút {node}."],
  "next.disk_low": ["Enlarge the file system of {node}, or remove files that are not kho's.",
    "Mở rộng ổ đĩa của nút {node}, hoặc xóa các tệp không thuộc kho."],
  "next.writes_stalled": ["Read the log of {node}, and check its limits on files and memory.",
    "Xem nhật ký của nút {node}, kiểm tra giới hạn số tệp và bộ nhớ."],
  "next.connections_full": ["Raise --connections on {node}, and restart it.",
    "Tăng --connections rồi khởi động lại nút {node}."],
  "next.clock_behind": ["Synchronise the clock of {node}.", "Đồng bộ đồng hồ của nút {node}."],
  "next.clock_ahead": ["Synchronise the clock of {node}.", "Đồng bộ đồng hồ của nút {node}."],

  "quality.correct": ["Correct", "Đúng"],
  "quality.complete": ["Complete", "Đủ"],
  "quality.clean": ["Clean", "Sạch"],
  "quality.live": ["Live", "Sống"],
  "tone.good": ["OK", "Đạt"],
  "tone.warn": ["Attention", "Cần chú ý"],
  "tone.bad": ["Failing", "Không đạt"],
  "tone.none": ["Unknown", "Chưa rõ"],
  "unmeasured": ["Not measured", "Chưa đo được"],
  "correct.blocks": ["{n} corrupt block|{n} corrupt blocks", "{n} khối dữ liệu hỏng"],
  "correct.scrub": ["Oldest scrub: {age} ago", "Lần rà soát cũ nhất: {age} trước"],
  "correct.unscrubbed": ["Nothing to scrub yet", "Chưa có dữ liệu cần rà soát"],
  "complete.short": ["{n} partition lacks a copy|{n} partitions lack a copy",
    "{n} phân vùng thiếu bản sao"],
  "complete.agree": ["The replicas agree", "Các bản sao khớp nhau"],
  "complete.rest_agree": ["The remaining replicas agree", "Các bản sao còn lại khớp nhau"],
  "complete.differ": ["Replicas differ in {n} partition|Replicas differ in {n} partitions",
    "Bản sao lệch nhau ở {n} phân vùng"],
  "complete.unknown": ["The replicas were not compared", "Chưa đối chiếu được các bản sao"],
  "clean.dead": ["{bytes} of dead data", "{bytes} dữ liệu thừa"],
  "clean.tombstones": ["{n} tombstone awaits purge|{n} tombstones await purge",
    "{n} dấu xóa đang chờ dọn"],
  "live.ok": ["Write {write}, read {read}", "Ghi {write}, đọc {read}"],
  "live.probe": ["A probe was written and read back", "Đã ghi thử và đọc lại thành công"],
  "live.failed": ["The probe failed", "Phép thử thất bại"],

  "nodes": ["Zones and nodes", "Vùng và nút"],
  "nodes.count": ["{up} of {n} respond", "{up}/{n} nút phản hồi"],
  "nodes.bars": ["the bars show disk use", "thanh ngang là mức dùng đĩa"],
  "zone.none": ["No zone", "Chưa gán vùng"],
  "node.disk": ["Disk", "Ổ đĩa"],
  "node.memory": ["Memory", "Bộ nhớ"],
  "node.commit": ["Commit p99", "Commit p99"],
  "node.safe": ["Safe to stop", "Có thể dừng"],
  "node.no_version": ["version unknown", "chưa rõ phiên bản"],
  "yes": ["yes", "có"],
  "no": ["no", "không"],
  "state.up": ["up", "hoạt động"],
  "state.joining": ["joining", "đang gia nhập"],
  "state.draining": ["draining", "đang rút dữ liệu"],
  "state.out": ["out", "đã rút xong"],
  "state.unknown": ["unknown", "chưa rõ"],
  "state.node_down": ["down", "mất liên lạc"],
  "state.node_wiped": ["wiped", "mất dữ liệu"],
  "state.node_moved": ["moved", "đổi địa chỉ"],
  "state.node_error": ["error", "lỗi"],
  "state.map_conflict": ["map conflict", "xung đột sơ đồ"],
  "state.disk_stalled": ["disk stalled", "treo ổ đĩa"],
  "state.suspect": ["suspect", "nghi mất dữ liệu"],
  "state.read_only": ["read-only", "chỉ đọc"],
  "state.damaged": ["damaged", "hỏng dữ liệu"],
  "state.disk_full": ["disk full", "đầy đĩa"],
  "state.memory_full": ["memory full", "đầy bộ nhớ"],
  "state.disk_low": ["disk low", "sắp đầy đĩa"],
  "state.writes_stalled": ["writes stalled", "nghẽn ghi"],
  "state.connections_full": ["connections full", "hết chỗ kết nối"],
  "state.map_outdated": ["outdated map", "sơ đồ cũ"],
  "state.clock_behind": ["clock behind", "đồng hồ chậm"],
  "state.audit_full": ["audit full", "đầy nhật ký"],
  "state.clock_ahead": ["clock ahead", "đồng hồ nhanh"],

  "chart.rate": ["Records per second", "Số bản ghi mỗi giây"],
  "chart.latency": ["Latency, 99th percentile", "Độ trễ, phân vị 99"],
  "chart.health": ["Health", "Tình trạng cụm"],
  "chart.span": ["The last {duration}; worst per sample",
    "{duration} qua; mức xấu nhất mỗi lần đo"],
  "chart.empty": ["No data yet", "Chưa có số liệu"],
  "chart.write": ["Write", "Ghi"],
  "chart.read": ["Read", "Đọc"],
  "chart.commit": ["Commit", "Commit"],

  "capacity": ["Capacity", "Dung lượng"],
  "capacity.used": ["{used} of {total}", "{used} / {total}"],
  "capacity.left": ["About {duration} left", "Còn khoảng {duration}"],
  "capacity.years": ["More than 3 years left", "Còn hơn 3 năm"],
  "capacity.full": ["No room left on {node}", "Nút {node} đã hết chỗ"],
  "capacity.disk": ["The disk of {node} fills first.", "Ổ đĩa của nút {node} đầy trước tiên."],
  "capacity.memory": ["The memory of {node} fills first.", "Bộ nhớ của nút {node} đầy trước tiên."],
  "capacity.steady": ["Days left: no growth measured yet.",
    "Số ngày còn lại: chưa thấy dữ liệu tăng."],

  "jobs": ["Background jobs", "Tác vụ nền"],
  "job.partitions": ["{done} of {total} partitions", "{done}/{total} phân vùng"],
  "rebalance": ["Rebalance", "Tái cân bằng"],
  "rebalance.none": ["not in progress", "không chạy"],
  "rebalance.blocked": ["blocked by {node}", "bị chặn ở nút {node}"],
  "rebalance.left": ["{bytes} to copy", "còn {bytes} cần chép"],
  "repair": ["Repair", "Sửa chữa"],
  "repair.none": ["no daemon has reported", "chưa thấy dịch vụ chạy"],
  "repair.idle": ["idle", "đang chờ"],
  "repair.finished": ["finished at {time}", "xong lúc {time}"],
  "repair.failed": ["failed", "thất bại"],
  "repair.stale": ["silent since {time}", "không báo cáo từ {time}"],
  "repair.copied": ["{n} record copied|{n} records copied", "đã chép {n} bản ghi"],
  "backup": ["Oldest backup", "Bản sao lưu cũ nhất"],
  "backup.age": ["{duration} old", "cách đây {duration}"],
  "mirror": ["Mirror", "Bản sao từ xa"],
  "mirror.lag": ["{duration} behind", "chậm {duration}"],

  "security": ["Security", "Bảo mật"],
  "security.off": ["off", "đang tắt"],
  "security.enforced": ["enforced", "bắt buộc"],
  "security.denied": ["Requests without permission", "Yêu cầu không có quyền"],
  "security.certificate": ["Next certificate expires", "Chứng thư số hết hạn sớm nhất"],
  "security.quota": ["Quota of {collection}", "Hạn mức {collection}"],
  "audit": ["Audit log", "Nhật ký kiểm toán"],
  "audit.backlog": ["{bytes} to collect", "còn {bytes} cần thu thập"],
  "audit.none": ["no auditor", "chưa có kiểm toán viên"],
  "audit.full": ["full", "đã đầy"],
  "encryption.rotation": ["Key rotation", "Đổi khóa chủ"],
  "encryption.files": ["{n} file left|{n} files left", "còn {n} tệp"],
  "erasure": ["Erasure", "Xóa vĩnh viễn"],
  "erasure.pending": ["{bytes} to rewrite", "còn {bytes} cần ghi lại"],
  "erasure.overdue": ["overdue", "quá hạn"],
  "hold": ["Legal hold", "Lưu giữ pháp lý"],
  "hold.many": ["{n} collections", "{n} bộ dữ liệu"],
  "role.node": ["node {name}", "nút {name}"],
  "role.service": ["service {name}", "dịch vụ {name}"],
  "role.monitor": ["monitor {name}", "trình giám sát {name}"],
  "role.auditor": ["auditor {name}", "kiểm toán viên {name}"],
  "role.admin": ["admin {name}", "quản trị viên {name}"],

  "events": ["Recent events", "Sự kiện gần đây"],
  "event.monitor_started": ["The monitor started.", "Trình giám sát đã khởi động."],
  "event.health_changed": ["The cluster is now {detail}.", "Cụm chuyển sang trạng thái {detail}."],
  "event.node_down": ["{node} went down.", "Nút {node} mất liên lạc."],
  "event.node_up": ["{node} is up again.", "Nút {node} đã hoạt động trở lại."],
  "event.node_restarted": ["{node} restarted.", "Nút {node} đã khởi động lại."],
  "event.node_added": ["{node} was added.", "Đã thêm nút {node}."],
  "event.node_removed": ["{node} was removed.", "Đã gỡ nút {node}."],
  "event.condition_started": ["{node} reports: {detail}.", "Nút {node} báo: {detail}."],
  "event.condition_ended": ["{node} no longer reports: {detail}.", "Nút {node} hết báo: {detail}."],
  "event.map_changed": ["The cluster map is now at epoch {detail}.",
    "Sơ đồ cụm chuyển sang epoch {detail}."],
  "event.rebalance_started": ["A rebalance started.", "Bắt đầu tái cân bằng."],
  "event.rebalance_finished": ["The rebalance finished.", "Đã tái cân bằng xong."],
  "event.repair_finished": ["A repair finished.", "Đã sửa chữa xong."],
};

/* The address chooses the language and the theme, so a bookmark keeps them. Otherwise the browser's
 * preferences apply. */
const parameter = name => new URLSearchParams(location.search).get(name);
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const isDark = () => (parameter("theme") ? parameter("theme") === "dark" : prefersDark.matches);
const chooseLanguage = () =>
  [parameter("lang"), ...navigator.languages, "en"]
    .map(tag => tag?.split("-")[0])
    .find(tag => LANGUAGES.includes(tag));
let language = chooseLanguage();

/* Returns the text of `key`, or `fallback` if the key is unknown or a placeholder has no value. */
function text(key, values = {}, fallback = key) {
  if (!Object.hasOwn(TEXT, key)) return fallback;
  const forms = TEXT[key][LANGUAGES.indexOf(language)].split("|");
  let complete = true;
  const result = forms.at(values.n === 1 ? 0 : -1).replace(/\{(\w+)\}/g, (_, name) => {
    complete &&= values[name] != null;
    return typeof values[name] === "number" ? number(values[name]) : values[name];
  });
  return complete ? result : fallback;
}

/* --- Figures. Each function returns a dash for a figure that was not measured. ---------------- */

const DASH = "–";
const formats = new Map(); // creating an Intl.NumberFormat is slow

function number(value, decimals = 0) {
  const key = language + decimals;
  if (!formats.has(key))
    formats.set(key, new Intl.NumberFormat(language, {maximumFractionDigits: decimals}));
  return value == null ? DASH : formats.get(key).format(value);
}

const rounded = value => number(value, value < 1 ? 2 : value < 10 ? 1 : 0);
const ratio = (part, total) => (part == null || !total ? null : part / total);

/* Rounding never turns "some" into 0 % or 100 %. */
function percent(share) {
  if (share == null) return DASH;
  if (share > 0 && share < 0.01) return "<1\u00a0%";
  return number(share < 1 ? Math.min(share * 100, 99) : 100) + "\u00a0%";
}

function bytes(value) {
  if (value == null) return DASH;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return rounded(value / 1024 ** power) + "\u00a0" + units[power];
}

function latency(ms) {
  if (ms == null) return DASH;
  return ms < 1000 ? rounded(ms) + "\u00a0ms" : rounded(ms / 1000) + "\u00a0s";
}

function duration(seconds) {
  const [unit, size] =
    seconds < 60
      ? ["seconds", 1]
      : seconds < 7200
        ? ["minutes", 60]
        : seconds < 172800
          ? ["hours", 3600]
          : ["days", 86400];
  return text(unit, {n: Math.round(Math.max(seconds, 0) / size)});
}

/* Returns the local time of day, with the date unless it is today. */
function clock(atMs, withSeconds = false) {
  const at = new Date(atMs),
    time = at.toTimeString().slice(0, withSeconds ? 8 : 5);
  if (at.toDateString() === new Date().toDateString()) return time;
  return at.toLocaleDateString(language, {day: "numeric", month: "short"}) + " " + time;
}

/* --- Elements --------------------------------------------------------------------------------- */

const byId = id => document.getElementById(id);

/* `content` is a string, or a list of elements in which false and null are skipped. */
function build(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  if (Array.isArray(content)) element.append(...content.filter(Boolean));
  else element.textContent = content;
  return element;
}

const html = (tag, classes, content = [], attributes = {}) =>
  build(
    document.createElement(tag),
    classes ? {class: classes, ...attributes} : attributes,
    content,
  );
const svg = (tag, attributes, content = []) =>
  build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);

/* Replaces an element's content only if it differs. That keeps a selected command selected, and
 * keeps a screen reader from repeating the verdict. */
function fill(id, content) {
  const element = byId(id),
    fresh = build(element.cloneNode(false), {}, content);
  if (!element.isEqualNode(fresh)) element.replaceChildren(...fresh.childNodes);
}

/* Each tone has a shape of its own: a tick, a triangle, an octagon and a question mark. */
const CIRCLE = "M12 2a10 10 0 1 0 0 20a10 10 0 1 0 0-20z";
const ICONS = {
  good: CIRCLE + "M7.5 12.5l3 3l6-6.5",
  warn: "M12 2.5L22.5 21h-21zM12 10v4M12 17.5v.1",
  bad: "M8 2h8l6 6v8l-6 6H8l-6-6V8zM8.5 8.5l7 7M15.5 8.5l-7 7",
  none: CIRCLE + "M9 9.5a3 3 0 1 1 4.5 2.6q-1.5.8-1.5 1.9M12 17.5v.1",
  info: CIRCLE + "M12 11.5V17M12 7.5v.1",
};
const HEALTH_TONES = {healthy: "good", degraded: "warn", unavailable: "bad", unknown: "none"};

const icon = tone =>
  svg("svg", {class: "icon", viewBox: "0 0 24 24", "aria-hidden": true}, [
    svg("path", {d: ICONS[tone]}),
  ]);
const stateLabel = (tone, label) =>
  html("span", "state " + tone, [icon(tone), html("span", "", label)]);
const row = (...content) => html("div", "row", content);
const meter = (share, tone = "") =>
  svg("svg", {class: "meter " + tone, "aria-hidden": true}, [
    svg("rect", {width: (100 * Math.min(share ?? 0, 1)).toFixed(1) + "%", height: "100%"}),
  ]);
const usageMeter = share => meter(share, share >= 0.95 ? "bad" : share >= 0.85 ? "warn" : "");

/* --- The verdict ------------------------------------------------------------------------------ */

function summary(snapshot) {
  if (snapshot.health !== "unavailable") return text("summary.available");
  const {
    partitions_unreadable: unreadable,
    partitions_unwritable: unwritable,
    partitions_unavailable: either,
    partitions_damaged: damaged,
  } = snapshot.availability ?? {};
  const sentence = (key, count) => text(key, {share: percent(count / snapshot.partitions)});
  if (!either) return text("summary.none");
  if (damaged === either && !unwritable) return sentence("summary.damaged", damaged);
  if (unreadable === either && unwritable === either) return sentence("summary.both", either);
  return [
    unreadable && sentence("summary.unreadable", unreadable),
    unwritable && sentence("summary.unwritable", unwritable),
  ]
    .filter(Boolean)
    .join(" ");
}

const capitalised = words => words[0].toUpperCase() + words.slice(1);
const causeText = code => (code ? text("cause." + code, {}, code) : null);

/* A full disk is always low on space too, which the page need not repeat. */
const isImplied = (code, node) => code === "disk_low" && node?.conditions.includes("disk_full");

function problemText(problem) {
  const sentence = text("problem." + problem.code, problem, null);
  if (sentence === null) return problem.message;
  const details = [
    problem.since_at_ms && text("since", {time: clock(problem.since_at_ms)}),
    causeText(problem.cause),
  ].filter(Boolean);
  return sentence + (details.length > 0 ? ` (${details.join(", ")}).` : ".");
}

/* Returns sentences on how many copies remain, and on how many more failures they can take. */
function redundancy({availability, partitions, health, nodes}) {
  if (!availability) return [];
  const copies =
    availability.partitions_short === 0
      ? text("copies.all")
      : text("copies.short", {
          share: percent(availability.partitions_short / partitions),
          min: availability.copies_min,
          wanted: availability.copies_wanted,
        });
  if (health === "unavailable") return [copies];
  if (availability.node_failures_tolerated > 0) {
    const wholeZones = nodes.some(node => node.zone) && availability.zone_failures_tolerated > 0;
    return [
      copies,
      wholeZones
        ? text("margin.zones", {n: availability.zone_failures_tolerated})
        : text("margin.nodes", {n: availability.node_failures_tolerated}),
    ];
  }
  const zones = (availability.critical_zones ?? []).filter(Boolean);
  return [
    copies,
    zones.length === 0 || zones.length > 4
      ? text("margin.none")
      : text("margin.critical", {
          zones: new Intl.ListFormat(language, {type: "disjunction"}).format(zones),
        }),
  ];
}

function listed(sentences, classes, tone) {
  const shown = sentences.slice(0, PROBLEMS_MAX);
  if (sentences.length > shown.length)
    shown[shown.length - 1] = text("more", {n: sentences.length - shown.length + 1});
  return shown.map(sentence =>
    html("li", classes, [tone && icon(tone), html("span", "", sentence)]),
  );
}

const date = atMs => new Date(atMs).toLocaleDateString(language, {dateStyle: "medium"});
const quotaShare = quota => ratio(quota.used_bytes, quota.quota_bytes);

function warningText(warning) {
  const {subject = {}, others, other_nodes} = warning;
  const values = {
    ...warning,
    ...subject,
    principal: text("role." + subject.role, subject, null),
    date: subject.ends_at_ms && date(subject.ends_at_ms),
    share: percent(quotaShare(subject)),
  };
  const sentence = text("warning." + warning.code, values, null);
  if (sentence === null) return warning.message;
  if (other_nodes) return sentence + " " + text("warning.other_nodes", {n: other_nodes});
  return others ? sentence + " " + text("warning.others", {n: others}) : sentence;
}

const nextText = next => text("next." + next.advice, next, next.message);

/* Each word is an element of its own, so that a line does not break after an option's hyphens. */
const commandElement = command =>
  html(
    "code",
    "",
    command.split(/(?<= )/).map(word => html("span", "", word)),
  );

function nextStep(sentence, command, seconds) {
  return [
    html("strong", "", text("next")),
    html("span", "", sentence),
    command && commandElement(command),
    seconds != null && html("span", "", text("next.estimate", {duration: duration(seconds)})),
  ];
}

/* `snapshot` is null unless it is current. */
function renderVerdict(snapshot, stale) {
  const health = snapshot?.health ?? "unknown",
    word = text("health." + health, {}, health);
  document.title = word + " · kho";
  byId("verdict").dataset.health = health;
  fill("summary", [
    html("h1", "", [icon(HEALTH_TONES[health] ?? "none"), html("span", "", word)]),
    html("p", "", snapshot ? summary(snapshot) : text(stale ? "summary.stale" : "summary.waiting")),
  ]);
  if (!snapshot) {
    fill("problems", []);
    fill("next", stale ? nextStep(text("stale.next"), "kho status") : []);
    return;
  }
  const {warnings = [], next} = snapshot;
  const problems = snapshot.problems.filter(
    ({code, node}) =>
      !isImplied(
        code,
        snapshot.nodes.find(one => one.name === node),
      ),
  );
  fill("problems", [
    html("ul", "", [
      ...listed(problems.map(problemText), "problem"),
      snapshot.rebalancing && html("li", "problem", text("rebalancing")),
      ...listed(redundancy(snapshot), ""),
      ...listed(warnings.map(warningText), "warning", "info"),
    ]),
  ]);
  fill("next", next ? nextStep(nextText(next), next.command, next.seconds) : []);
}

/* --- Data quality ----------------------------------------------------------------------------- */

/* Each function returns a tile's tone, its main figure and its second line, or null if the figure
 * was not measured. `has` tells whether the snapshot has a problem or warning with a given code. */
const QUALITY = {
  correct: ({corrupt_blocks: n, scrub_age_seconds: age}, has) =>
    n == null
      ? null
      : [
          n > 0
            ? "bad"
            : has("scrub_overdue") || has("damaged") || has("suspect")
              ? "warn"
              : "good",
          text("correct.blocks", {n}),
          age == null ? text("correct.unscrubbed") : text("correct.scrub", {age: duration(age)}),
        ],
  complete: ({partitions_short: n, partitions_differing: differing}, has) =>
    n == null
      ? null
      : [
          n > 0 || has("replicas_differ") ? "warn" : "good",
          text("complete.short", {n}),
          text(
            differing == null
              ? "complete.unknown"
              : differing > 0
                ? "complete.differ"
                : n > 0
                  ? "complete.rest_agree"
                  : "complete.agree",
            {n: differing},
          ),
        ],
  clean: ({dead_bytes: dead, tombstones: n}) =>
    dead == null
      ? null
      : ["good", text("clean.dead", {bytes: bytes(dead)}), text("clean.tombstones", {n}, DASH)],
  live: ({ok, write_ms: write, read_ms: read, code}) =>
    ok == null
      ? null
      : ok
        ? [
            "good",
            text("live.ok", {write: latency(write), read: latency(read)}),
            text("live.probe"),
          ]
        : ["bad", text("live.failed"), capitalised(causeText(code) ?? DASH)],
};

function renderQuality(snapshot, stale) {
  const findings = [...(snapshot.problems ?? []), ...(snapshot.warnings ?? [])];
  const has = code => findings.some(finding => finding.code === code);
  fill(
    "quality",
    Object.entries(QUALITY).map(([name, describe]) => {
      const [measured, figure, detail] = describe(snapshot.quality?.[name] ?? {}, has) ?? [
        "none",
        text("unmeasured"),
        DASH,
      ];
      const tone = stale ? "none" : measured;
      const otherName = TEXT["quality." + name].find(word => word !== text("quality." + name));
      return html(
        "section",
        "tile " + tone,
        [
          row(
            html("h2", "", [
              html("span", "", text("quality." + name)),
              html("small", "", " · " + otherName),
            ]),
            stateLabel(tone, text("tone." + tone)),
          ),
          html("p", "figure", figure),
          html("p", "", detail),
        ],
        {"data-quality": name},
      );
    }),
  );
}

/* --- Zones and nodes -------------------------------------------------------------------------- */

/* Returns a node's tone and the words for its state. */
function nodeState(node, snapshot) {
  if (!node.reachable) {
    const problem = snapshot.problems?.find(
      one => one.node === node.name && one.code.startsWith("node_"),
    );
    const since = node.down_since_at_ms;
    return [
      "bad",
      text("state." + (problem?.code ?? "node_down"), {}, node.state) +
        (since ? " " + duration((snapshot.taken_at_ms - since) / 1000) : ""),
    ];
  }
  if (node.conditions?.length > 0)
    return [
      "warn",
      node.conditions
        .filter(code => !isImplied(code, node))
        .map(code => text("state." + code, {}, code))
        .join(", "),
    ];
  return ["good", text("state." + node.state, {}, node.state)];
}

function nodeElement(node, snapshot, stale, compact) {
  const [tone, label] = stale ? ["none", text("state.unknown")] : nodeState(node, snapshot);
  const stats = (node.reachable && node.stats) || {};
  const disk = ratio(stats.disk_total - stats.disk_free, stats.disk_total);
  const memory = ratio(stats.memory_bytes, stats.memory_max);
  const figures = [
    ["node.disk", percent(disk), usageMeter(disk)],
    ["node.memory", percent(memory), usageMeter(memory)],
    ["node.commit", latency(stats.commit_p99_us ? stats.commit_p99_us / 1000 : null)],
    ["node.safe", node.reachable && !stale ? text(node.safe_to_stop ? "yes" : "no") : DASH],
  ];
  const version = node.reachable ? (node.version ?? text("node.no_version")) : "";
  const attributes = {
    "data-node": node.name,
    "data-state": stale ? "unknown" : node.state,
    title: [
      `${node.address}:${node.port} ${version}`,
      label,
      ...figures.map(([key, value]) => `${text(key)}: ${value}`),
    ].join("\n"),
  };
  const name = html("strong", "name", node.name);

  if (compact && (stale || node.state === "up"))
    return html(
      "li",
      "node " + tone,
      [html("span", "state", [icon(tone), name]), usageMeter(disk)],
      attributes,
    );
  if (compact)
    return html("li", "node wide " + tone, [row(name, stateLabel(tone, label))], attributes);
  return html(
    "li",
    "node " + tone,
    [
      row(html("span", "", [name, html("small", "", " " + version)]), stateLabel(tone, label)),
      html(
        "dl",
        "",
        figures.map(([key, value, bar]) =>
          html("div", "", [
            html("dt", "", text(key)),
            html("dd", "", [html("span", "", value), bar]),
          ]),
        ),
      ),
    ],
    attributes,
  );
}

function renderNodes(snapshot, stale) {
  const nodes = snapshot.nodes ?? [],
    compact = nodes.length > CARDS_MAX,
    zones = new Map();
  const count = some =>
    stale
      ? ""
      : text("nodes.count", {up: some.filter(node => node.reachable).length, n: some.length});
  for (const node of nodes) zones.set(node.zone, [...(zones.get(node.zone) ?? []), node]);
  byId("zones").classList.toggle("compact", compact);
  fill("node-count", [count(nodes), compact && text("nodes.bars")].filter(Boolean).join(" · "));
  fill(
    "zones",
    [...zones].map(([zone, members]) =>
      html("section", "", [
        (zone || zones.size > 1) &&
          html("h3", "", [
            html("span", "", zone || text("zone.none")),
            html("small", "", " " + count(members)),
          ]),
        html(
          "ul",
          "",
          members.map(node => nodeElement(node, snapshot, stale, compact)),
        ),
      ]),
    ),
  );
}

/* --- Charts ----------------------------------------------------------------------------------- */

/* A scale has `ticks`, a `label` for a value, and its `position` from 0 (bottom) to 1 (top). */
function linearScale(values) {
  const highest = Math.max(...values, 3),
    power = 10 ** Math.floor(Math.log10(highest / 3));
  const step = [1, 2, 5, 10].map(factor => factor * power).find(one => one * 3 >= highest);
  const steps = Math.ceil(highest / step);
  return {
    ticks: Array.from({length: steps + 1}, (_, i) => i * step),
    label: value => number(value) + "/s",
    position: value => value / (steps * step),
  };
}

/* Latencies span orders of magnitude, and one spike must not flatten the rest of the hour. */
function latencyScale(values) {
  const powers = values.filter(value => value > 0).map(Math.log10);
  const low = Math.floor(Math.min(...powers, 0)),
    high = Math.ceil(Math.max(...powers, 1));
  const stride = high - low > 4 ? 2 : 1,
    steps = Math.ceil((high - low) / stride);
  return {
    ticks: Array.from({length: steps + 1}, (_, i) => 10 ** (low + i * stride)),
    label: latency,
    position: value => Math.max(Math.log10(value) - low, 0) / (steps * stride),
  };
}

const HEALTH_ROWS = ["unavailable", "degraded", "healthy"];
const healthScale = {
  ticks: HEALTH_ROWS,
  label: health => text("health." + health),
  position: health => (HEALTH_ROWS.indexOf(health) + 0.5) / HEALTH_ROWS.length,
};

/* The time axis covers the last hour, or less while the monitor's history is shorter. Samples that
 * are more than `gapMs` apart are not connected. */
function timeAxis({history, now_at_ms: end, interval_ms: intervalMs}) {
  const covered = history.length > 0 ? end - history[0].at_ms : 0;
  const [minutes, tickMinutes] = [
    [3, 1],
    [6, 2],
    [15, 5],
    [30, 10],
  ].find(([span]) => span * 60000 >= covered) ?? [60, 15];
  const start = end - minutes * 60000,
    step = tickMinutes * 60000,
    ticks = [];
  for (let at = Math.ceil(start / step) * step; at <= end; at += step) ticks.push(at);
  return {start, end, ticks, gapMs: 3 * Math.max(intervalMs, SAMPLE_MS)};
}

/* Draws the axes, and the elements that `plot` returns when it is given the functions that map a
 * time and a value to pixels. The chart is drawn at its real size, so its labels never shrink. */
function drawChart(name, axis, scale, plot) {
  const box = byId(name + "-chart"),
    width = box.clientWidth,
    height = box.clientHeight;
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const left = rem * (0.6 + 0.5 * Math.max(...scale.ticks.map(tick => scale.label(tick).length)));
  const right = width - rem,
    top = 0.8 * rem,
    bottom = height - 1.4 * rem;
  const x = at =>
    +(left + ((right - left) * (at - axis.start)) / (axis.end - axis.start)).toFixed(1);
  const y = value => +(bottom - (bottom - top) * scale.position(value)).toFixed(1);
  const marks = plot(x, y).filter(mark => mark.getAttribute("d"));
  fill(box.id, [
    svg("svg", {role: "img", "aria-label": text("chart." + name)}, [
      ...scale.ticks.flatMap(tick => [
        svg("path", {class: "grid", d: `M${left} ${y(tick)}H${right}`}),
        svg(
          "text",
          {x: left - 0.4 * rem, y: y(tick) + 0.3 * rem, "text-anchor": "end"},
          scale.label(tick),
        ),
      ]),
      ...axis.ticks.flatMap(at => [
        svg("path", {class: "grid", d: `M${x(at)} ${top}V${bottom + 0.25 * rem}`}),
        svg(
          "text",
          {x: x(at), y: height - 0.2 * rem, "text-anchor": "middle"},
          new Date(at).toTimeString().slice(0, 5),
        ),
      ]),
      ...marks,
      marks.length === 0 &&
        svg(
          "text",
          {x: (left + right) / 2, y: (top + bottom) / 2 - 0.4 * rem, "text-anchor": "middle"},
          text("chart.empty"),
        ),
    ]),
  ]);
}

/* `series` maps the key of each line's label to its member in the samples. The lines differ in
 * their dashes as well as in colour. */
function drawLines(name, axis, samples, series, createScale, format) {
  const members = Object.values(series);
  const values = samples.flatMap(sample => members.map(member => sample[member] ?? 0));
  fill(
    name + "-legend",
    Object.keys(series).map((key, i) =>
      html("span", "", [
        svg("svg", {"aria-hidden": true}, [
          svg("line", {class: "series series-" + i, x1: 1, x2: "100%", y1: "50%", y2: "50%"}),
        ]),
        html("span", "", text(key) + " "),
        html("strong", "", format(samples.at(-1)?.[members[i]])),
      ]),
    ),
  );
  drawChart(name, axis, createScale(values), (x, y) =>
    members.map((member, i) => {
      const d = samples
        .map((sample, at) => {
          const previous = samples[at - 1];
          if (sample[member] == null) return "";
          const point = `${x(sample.at_ms)} ${y(sample[member])}`;
          const connected =
            previous?.[member] != null && sample.at_ms - previous.at_ms <= axis.gapMs;
          return connected ? "L" + point : `M${point}h0`;
        })
        .join("");
      return svg("path", {class: "series series-" + i, d});
    }),
  );
}

function renderCharts(status) {
  const axis = timeAxis(status),
    samples = status.history.filter(sample => sample.at_ms >= axis.start);
  drawLines(
    "rate",
    axis,
    samples,
    {"chart.write": "writes_per_second", "chart.read": "reads_per_second"},
    linearScale,
    value => (value == null ? DASH : rounded(value) + "/s"),
  );
  drawLines(
    "latency",
    axis,
    samples,
    {"chart.write": "write_p99_ms", "chart.read": "read_p99_ms", "chart.commit": "commit_p99_ms"},
    latencyScale,
    latency,
  );
  fill("health-legend", text("chart.span", {duration: duration((axis.end - axis.start) / 1000)}));
  drawChart("health", axis, healthScale, (x, y) =>
    HEALTH_ROWS.map(health => {
      const d = samples
        .map((sample, at) => {
          // A sample describes the time since the previous one.
          const from = Math.max(
            samples[at - 1]?.at_ms ?? sample.at_ms - SAMPLE_MS,
            sample.at_ms - axis.gapMs,
            axis.start,
          );
          return sample.health === health ? `M${x(from)} ${y(health)}H${x(sample.at_ms) + 1}` : "";
        })
        .join("");
      return svg("path", {class: "span " + HEALTH_TONES[health], d});
    }),
  );
}

/* --- Capacity, jobs and events ---------------------------------------------------------------- */

/* A node that already refuses records matters more than any forecast. */
function forecast({days_left: days, limit, node}, problems) {
  const full = problems.find(one => ["disk_full", "disk_low", "memory_full"].includes(one.code));
  if (full || days === 0) return [stateLabel("bad", text("capacity.full", full ?? {node}))];
  if (days == null) return [html("small", "", text("capacity.steady"))];
  const tone = days < 7 ? "bad" : days < 30 ? "warn" : "good";
  const key = days > 3 * 365 ? "capacity.years" : "capacity.left";
  return [
    stateLabel(tone, text(key, {duration: duration(days * 86400)})),
    html("small", "", text("capacity." + limit, {node}, "")),
  ];
}

function renderCapacity(capacity, snapshot) {
  const usage = (key, used, total) =>
    html("div", "", [
      row(
        html("span", "", `${text(key)} ${percent(ratio(used, total))}`),
        total && html("small", "", text("capacity.used", {used: bytes(used), total: bytes(total)})),
      ),
      usageMeter(ratio(used, total)),
    ]);
  fill("capacity", [
    usage("node.disk", capacity.disk_used, capacity.disk_total),
    usage("node.memory", capacity.memory_used, capacity.memory_total),
    row(...forecast(capacity, snapshot.problems)),
  ]);
}

const jobRow = (key, state) => row(html("span", "", text(key)), state);

function jobProgress(key, state, share, details) {
  return html("div", "", [
    jobRow(key, state ?? html("strong", "", percent(share))),
    meter(share),
    html("small", "", details.filter(Boolean).join(" · ")),
  ]);
}

function rebalanceElement(job) {
  if (!job) return jobRow("rebalance", html("small", "", text("rebalance.none")));
  return jobProgress(
    "rebalance",
    job.blocked_node
      ? stateLabel("warn", text("rebalance.blocked", {node: job.blocked_node}))
      : null,
    ratio(job.records - job.records_left, job.records) ??
      ratio(job.partitions_complete, job.partitions),
    [
      text("job.partitions", {done: job.partitions_complete, total: job.partitions}),
      text("rebalance.left", {bytes: bytes(job.bytes_left)}) +
        (job.seconds_left == null
          ? ""
          : " " + text("next.estimate", {duration: duration(job.seconds_left)})),
    ],
  );
}

function repairElement(job) {
  if (!job) return jobRow("repair", html("small", "", text("repair.none")));
  if (job.stale)
    return jobRow(
      "repair",
      stateLabel("warn", text("repair.stale", {time: clock(job.updated_at_ms)})),
    );
  if (job.state === "failed")
    return jobRow(
      "repair",
      stateLabel("warn", text("repair.failed") + (job.code ? ` (${job.code})` : "")),
    );
  if (job.state === "running")
    return jobProgress("repair", null, ratio(job.partitions_done, job.partitions), [
      text("job.partitions", {done: job.partitions_done, total: job.partitions}, ""),
      text("repair.copied", {n: job.records_copied}, ""),
    ]);
  return jobRow(
    "repair",
    html(
      "small",
      "",
      job.finished_at_ms
        ? text("repair.finished", {time: clock(job.finished_at_ms)})
        : text("repair.idle"),
    ),
  );
}

/* Returns the row of the oldest backup or of the slowest mirror, if there is one. The limits are
 * those of the alert rules. */
function ageRows(key, ageKey, seconds, limit) {
  if (seconds == null) return [];
  const age = text(ageKey, {duration: duration(seconds)});
  return [jobRow(key, seconds > limit ? stateLabel("warn", age) : html("small", "", age))];
}

/* Returns the rows of the work for encryption and erasure that the nodes have yet to do. */
function rewriteRows({encryption = {}, erasure = {}} = {}) {
  const files = (key, n) => n > 0 && jobRow(key, html("small", "", text("encryption.files", {n})));
  const pending = text("erasure.pending", {bytes: bytes(erasure.pending_bytes)});
  return [
    files("encryption.rotation", encryption.old_key_files),
    erasure.overdue_shards > 0
      ? jobRow("erasure", stateLabel("warn", text("erasure.overdue")))
      : erasure.pending_bytes > 0 && jobRow("erasure", html("small", "", pending)),
  ];
}

function renderJobs(snapshot) {
  fill(
    "jobs",
    snapshot.jobs
      ? [
          rebalanceElement(snapshot.rebalancing),
          repairElement(snapshot.jobs.repair),
          ...ageRows("backup", "backup.age", snapshot.jobs.backups?.[0]?.age_seconds, 26 * 3600),
          ...ageRows("mirror", "mirror.lag", snapshot.jobs.mirrors?.[0]?.lag_seconds, 300),
          ...rewriteRows(snapshot.security),
        ]
      : [html("small", "", text("unmeasured"))],
  );
}

const SECURITY_TONES = {off: "none", enforced: "good"};

function securityRows({requests_denied, principals}, warnings) {
  const figure = value => html("small", "", value);
  const ends = (principals ?? []).map(one => one.ends_at_ms).filter(Boolean);
  const end = ends.length > 0 ? date(ends.reduce((a, b) => Math.min(a, b))) : DASH;
  const due = warnings.some(one => one.code.endsWith("_expiring"));
  return [
    jobRow("security.denied", figure(number(requests_denied))),
    jobRow("security.certificate", due ? stateLabel("warn", end) : figure(end)),
  ];
}

function auditFigure(audit, has) {
  if (has("audit_full")) return stateLabel("bad", text("audit.full"));
  if (audit.auditors.length === 0) return stateLabel("warn", text("audit.none"));
  const backlog = text("audit.backlog", {bytes: bytes(audit.backlog_bytes)});
  return has("audit_backlog") ? stateLabel("warn", backlog) : html("small", "", backlog);
}

/* Each row appears only if its feature is in use. */
function privacyRows({audit, erasure = {}} = {}, findings) {
  const has = code => findings.some(one => one.code === code);
  const {holds = []} = erasure;
  const held = holds.length === 1 ? holds[0].collection : text("hold.many", {n: holds.length});
  return [
    audit && jobRow("audit", auditFigure(audit, has)),
    holds.length > 0 && jobRow("hold", html("small", "", held)),
  ];
}

function quotaElement(quota) {
  const figures = {used: bytes(quota.used_bytes), total: bytes(quota.quota_bytes)};
  return html("div", "", [
    row(
      html("span", "", text("security.quota", quota)),
      html("small", "", text("capacity.used", figures)),
    ),
    usageMeter(quotaShare(quota)),
  ]);
}

/* Of the quotas, only the fullest is shown. */
function renderSecurity({security, problems = [], warnings = []}, stale) {
  const level = security?.level;
  const tone = (!stale && SECURITY_TONES[level]) || "none";
  const [fullest] = [...(security?.quotas ?? [])].sort((a, b) => quotaShare(b) - quotaShare(a));
  fill("security-level", [stateLabel(tone, text("security." + level, {}, text("state.unknown")))]);
  fill("security", [
    ...(level && level !== "off" ? securityRows(security, warnings) : []),
    ...privacyRows(security, [...problems, ...warnings]),
    fullest && quotaElement(fullest),
  ]);
}

function eventElement(event) {
  const tone = {warning: "warn", error: "bad"}[event.level];
  const detail =
    event.code === "health_changed"
      ? text("health." + event.detail, {}, null)?.toLowerCase()
      : event.code.startsWith("condition_")
        ? text("state." + event.detail, {}, null)
        : event.detail;
  return html("li", tone ?? "none", [
    html("time", "", clock(event.at_ms, true)),
    icon(tone ?? "info"),
    html("span", "", text("event." + event.code, {node: event.node, detail}, event.message)),
  ]);
}

/* --- Polling ---------------------------------------------------------------------------------- */

let latest = null; // the last status.json that arrived
let receivedAtMs = Date.now();
let failed = false; // the last request failed

function renderNotice(stale, silent) {
  const snapshot = latest?.snapshot;
  byId("stale").hidden = !stale;
  document.body.classList.toggle("stale", stale);
  fill(
    "stale",
    !stale
      ? []
      : [
          html("strong", "", text(silent ? "stale.silent" : "stale.old")),
          snapshot &&
            html(
              "span",
              "",
              text("stale.age", {
                time: clock(snapshot.taken_at_ms, true),
                age: duration((latest.age_ms + Date.now() - receivedAtMs) / 1000),
              }),
              {"aria-live": "off"},
            ),
        ],
  );
}

function renderHeader(snapshot) {
  document.documentElement.lang = language;
  document.documentElement.dataset.theme = isDark() ? "dark" : "light";
  for (const element of document.querySelectorAll("[data-text]"))
    element.textContent = text(element.dataset.text);
  for (const button of document.querySelectorAll("[data-language]"))
    button.setAttribute("aria-pressed", button.dataset.language === language);
  fill("theme", text(isDark() ? "theme.light" : "theme.dark"));
  fill("cluster", text("cluster", {...snapshot, id: snapshot?.cluster?.slice(0, 8)}, ""));
  fill("updated", snapshot ? text("updated", {time: clock(snapshot.taken_at_ms, true)}) : "");
}

function render() {
  const silent = failed || Date.now() - receivedAtMs > SILENCE_MS,
    snapshot = latest?.snapshot;
  const stale = silent || Boolean(snapshot && latest.stale);
  renderHeader(snapshot);
  renderNotice(stale, silent);
  renderVerdict(stale ? null : snapshot, stale);
  document.querySelector("main").hidden = !snapshot;
  if (!snapshot) return;
  renderQuality(snapshot, stale);
  renderNodes(snapshot, stale);
  renderCapacity(latest.capacity, snapshot);
  renderJobs(snapshot);
  renderSecurity(snapshot, stale);
  fill("events", latest.events.map(eventElement));
  renderCharts(latest); // last, because the charts take the space that remains
}

/* A document that cannot be rendered counts as no response, so that the previous verdict does not
 * stay on the screen as if it were current. */
async function poll() {
  const previous = [latest, receivedAtMs];
  try {
    const response = await fetch("status.json", {
      cache: "no-store",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (!response.ok) throw new Error("status.json: HTTP status " + response.status);
    [latest, receivedAtMs, failed] = [await response.json(), Date.now(), false];
    render();
  } catch (error) {
    console.warn(error);
    [latest, receivedAtMs, failed] = [...previous, true];
    render();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

function choose(name, value) {
  const address = new URL(location);
  address.searchParams.set(name, value);
  history.replaceState(null, "", address);
  language = chooseLanguage();
  render();
}

for (const button of document.querySelectorAll("[data-language]"))
  button.addEventListener("click", () => choose("lang", button.dataset.language));
byId("theme").addEventListener("click", () => choose("theme", isDark() ? "light" : "dark"));
prefersDark.addEventListener("change", render);
addEventListener("resize", render);
document.addEventListener("visibilitychange", render); // a hidden tab's timers may have been paused
render();
poll();
